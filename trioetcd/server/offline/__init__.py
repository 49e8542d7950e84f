"""Work on files without a running member: data directories, snapshot files and backup archives.

This package decides and acts, and a command (`trioetcd/cli/util`) parses and prints.  So nothing
here prints, handles a signal, or knows a flag.  Results are plain values, and a long operation
reports to a function that its caller passes.  An error states what is wrong with the files, and its
class tells the command which remedy to name (`trioetcd/cli/util/messages`).  Everything blocks.
"""
