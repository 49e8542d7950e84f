"""Every feature still fits the product, although the quick tests run only a few of them.

A feature replaces constants and methods, and changes settings, by their names.  It does so in
`configure`, which needs no cluster.  The names that features, faults and operators' procedures use
while a cluster runs are plain attributes, which mypy checks (see pyproject.toml).
"""

import random
from contextlib import ExitStack

import pytest

from tests.sim.cluster import simple_settings
from tests.sim.faults import FAULTS
from tests.sim.features import FEATURES


@pytest.mark.parametrize("name", FEATURES)
def test_a_feature_can_be_configured(name: str):
    voters = simple_settings(max(3, FEATURES[name].voters))
    with ExitStack() as cleanup:
        members = FEATURES[name](random.Random(0), cleanup).configure(voters)
    assert [one.name for one in members if not one.replica] == [one.name for one in voters]


def test_features_and_faults_refer_only_to_features_that_exist():
    named = {name for feature in FEATURES.values() for name in feature.excludes}
    named |= {
        name for kind in FAULTS.values() for name in (kind.needs, kind.excludes, *kind.favours)
    }
    assert named - {""} <= FEATURES.keys()
