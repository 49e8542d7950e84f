"""Embeds a member in a Trio, asyncio or blocking program.

The asyncio and blocking clients import this package, so it loads the server only when a member
starts.
"""
