"""What the services share: parsing, permissions, quota, proposals, reads and response headers."""
