"""Tools that work on the files of a stopped member or a backup: restore, salvage and replay."""
