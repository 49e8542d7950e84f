"""How calls reach a server: URLs, the choice of endpoint, retries and tokens."""
