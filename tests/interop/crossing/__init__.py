"""One scenario of commands and calls, on setups that cover each pair of their properties.

A new command is a row in `commands.py`, and a new call or recipe is one in `calls.py`.  A new kind
of setup is a value in `setups.py`, which `deployment.py` builds.
"""
