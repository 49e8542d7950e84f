"""HTTP endpoints for health, versions and debugging, and the origin policy in front of them."""
