"""A listening port: accepts connections, detects their protocol and reads their input."""
