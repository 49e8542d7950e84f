"""Every command and every view of the web page, on a store that has been in use."""
