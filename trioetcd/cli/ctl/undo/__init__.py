"""undo: puts the keys of a prefix back as they were; `plan` is shared with the web page."""
