"""Embeds a member in a program that is not written for Trio alone.

The asyncio and blocking clients import this package, so it loads the server only when a member
starts.
"""
