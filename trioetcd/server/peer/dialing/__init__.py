"""How a link connects to its member: at the peer URL or through a tunnel, and why that fails."""
