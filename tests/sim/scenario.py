"""What one seed simulates: a cluster's size, a subset of the features, and a subset of the faults.

Small random subsets find more than everything at once, where each fault hides the consequences of
the others.  This is known as swarm testing.

The exceptions in docs/guarantees.md are left out, and so are these cases:

- a member that is being added is never part of the majority that has to serve;
- outdated answer: an empty founder takes its old id from a member that has not yet applied its
  removal, and may exit before its next startup joins;
- a member whose disk hangs while it is over its quota, so that the NOSPACE alarm stays;
- restores from a snapshot or a backup, and `--force-new-cluster`; see `tests/sim/operators`.
"""

import random
from dataclasses import dataclass, replace

from tests.sim.endings import Ending
from tests.sim.faults import FAULTS
from tests.sim.faults.injector import Kind
from tests.sim.feature import Feature
from tests.sim.features import FEATURES

AIMED = 0.6  # the share of seeds with a fault that waits for the worst moment
SIZES = {1: 5, 3: 29, 4: 4, 5: 2}  # voters, with weights; only an even number shows half a quorum


@dataclass(frozen=True, kw_only=True)
class Scenario:
    """The seed chooses each field that is None.  Times are simulated seconds."""

    members: int | None = None  # voters
    features: tuple[str, ...] | None = None  # names in FEATURES
    faults: tuple[str, ...] | None = None  # names in FAULTS; each occurs, and some occur again
    seconds: float | None = None  # within which the faults begin
    pause: float | None = None  # on average between a client's calls, when no fault is imminent

    def decided(self, seed: int) -> Scenario:
        rng = random.Random(f"scenario {seed}")
        kinds = [FAULTS[name] for name in self.faults or ()]
        given: list[Kind | type[Feature]] = [
            *kinds,
            *(FEATURES[name] for name in self.features or ()),
        ]
        [size] = rng.choices(list(SIZES), list(SIZES.values()))
        members = max([size, *(one.voters for one in given)])
        drawn = {name for name, feature in FEATURES.items() if rng.random() < feature.chance}
        drawn = (drawn | {kind.needs for kind in kinds}) - {kind.excludes for kind in kinds}
        chosen = self._with_defaults(
            members=members,
            features=_compatible(drawn, self.members or members),
            seconds=rng.choices((1.0, 3.0, 10.0), (12, 7, 1))[0],
            pause=rng.choices((0.1, 1.0), (1, 19))[0],
        )
        possible = [
            name for name in FAULTS if FAULTS[name].applies_to(chosen.members, chosen.features)
        ]
        aimed = [name for name in possible for _ in range(FAULTS[name].aimed)]
        others = [name for name in possible if name not in aimed]
        if rng.random() < AIMED:
            faults = [rng.choice(aimed), *rng.sample(others, rng.randint(0, 2))]
            kind = FAULTS[faults[0]]
            if self.features is None and self.faults is None and rng.random() < kind.favoured_share:
                favoured = {*chosen.features, *kind.favours}
                chosen = replace(chosen, features=_compatible(favoured, chosen.members))
        else:
            faults = rng.sample(others, rng.randint(1, 5))
        return chosen._with_defaults(faults=tuple(faults))

    def _with_defaults(self, **values: object) -> Scenario:
        return replace(
            self, **{name: values[name] for name in values if getattr(self, name) is None}
        )


def _compatible(drawn: set[str], voters: int) -> tuple[str, ...]:
    """The drawn features that fit together.  In a conflict, the later one in FEATURES stays."""
    kept: list[str] = []
    for name, feature in reversed(FEATURES.items()):
        is_excluded = any(name in FEATURES[later].excludes for later in kept)
        is_too_early = issubclass(feature, Ending) and bool(kept)  # nothing can follow an ending
        if name in drawn and voters >= feature.voters and not (is_excluded or is_too_early):
            kept.insert(0, name)
    return tuple(kept)
