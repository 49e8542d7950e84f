"""Runs the Trio client for code that is not Trio's: asyncio programs, and code that blocks."""
