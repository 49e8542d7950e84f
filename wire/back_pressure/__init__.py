"""What a member holds for its clients, and when they wait or pay for it.  Pure."""
