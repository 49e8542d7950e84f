"""Web page for clusters: its server, and in `static` the files for the browser."""
