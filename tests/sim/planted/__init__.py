"""Bugs that `scripts/plant_bugs.py` plants in a copy of the source, to test the simulation."""

from tests.sim.planted import server, steering

BUGS = {bug.name: bug for bug in (*server.BUGS, *steering.BUGS)}
