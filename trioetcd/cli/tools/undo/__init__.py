"""undo: puts a key or a prefix back as it was; `plan` is shared with the web page."""
