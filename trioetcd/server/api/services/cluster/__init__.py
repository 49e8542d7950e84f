"""The Cluster service, with a module for each kind of change to the membership."""
