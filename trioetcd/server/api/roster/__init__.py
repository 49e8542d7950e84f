"""Who is connected to a member, and who was rejected: what `ctl clients` shows."""
