"""What a running member makes of another member that it meets.  Pure; `rules.judge` decides."""
