"""What a client changes or inspects in the process of its program.

docs/internals/library.md lists each change, with its reason and the test that needs it.
"""
