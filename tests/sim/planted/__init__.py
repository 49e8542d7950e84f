"""Bugs that `scripts/plant_bugs.py` plants in a copy of the source, to test the simulation."""

from tests.sim.planted import recipes, server, steering

BUGS = {bug.name: bug for bug in (*server.BUGS, *recipes.BUGS, *steering.BUGS)}
