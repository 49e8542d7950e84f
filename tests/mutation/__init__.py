"""Mutation testing; docs/internals/mutation.md explains the method."""
