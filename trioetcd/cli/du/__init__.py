"""What `ctl du` and `util du` share: their flags and report, and the reading of files."""
