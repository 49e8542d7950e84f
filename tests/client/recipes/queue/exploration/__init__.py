"""Every run of two consumers against a model of the store.  See `world`."""
