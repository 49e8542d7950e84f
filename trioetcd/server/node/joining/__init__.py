"""How a member enters its cluster: local checks, the request for a place, and promotion."""
