"""The escape codes and intervals of output that is redrawn, for commands with or without Trio."""

HOME = "\x1b[H"  # moves the cursor to the top left
REST_OF_LINE, REST_OF_SCREEN = "\x1b[K", "\x1b[J"  # erase from the cursor on
CLEAR_LINE = f"\r{REST_OF_LINE}"

REDRAW_SECONDS = 0.1  # between updates of the progress on a terminal
LOGGED_SECONDS = 5.0  # between lines about the progress, if they do not go to a terminal
