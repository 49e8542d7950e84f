"""X.509 certificates: parsing and validation as in Go, and explanations of what is wrong."""
