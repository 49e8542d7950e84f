"""A sample of the seeds of `model.py`."""

from collections import Counter

import pytest

from tests.actors.backup.model import BadDays


@pytest.mark.slow
@pytest.mark.parametrize(("members", "seeds"), [(1, (1, 3, 4)), (3, (5,))])
def test_commands_give_the_state_at_a_time_or_refuse(members, seeds, tmp_path_factory):
    outcomes = Counter()
    for seed in seeds:
        outcomes += BadDays(seed, tmp_path_factory.mktemp("model"), members).run()
    assert outcomes["restore had to answer"]
    assert outcomes["restore refused"]
