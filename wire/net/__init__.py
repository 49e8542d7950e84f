"""The network seam: real and in-memory networks, streams and DNS."""
