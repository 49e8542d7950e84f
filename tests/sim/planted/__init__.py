"""Bugs that `scripts/plant_bugs.py` plants in a copy of the source, to test the simulation."""

from tests.sim.planted import queue, recipes, server, steering

BUGS = {bug.name: bug for bug in (*server.BUGS, *recipes.BUGS, *queue.BUGS, *steering.BUGS)}
