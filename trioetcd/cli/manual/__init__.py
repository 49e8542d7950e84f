"""`trioetcd manual`: lists, shows and searches the pages of the manual.

People need it when nothing else works, so it imports neither Trio nor the client or the server.
"""
