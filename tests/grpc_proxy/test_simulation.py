"""The proxy keeps its guarantees under faults, and the simulation notices when it does not."""

import inspect
import textwrap
from types import CodeType

import pytest

from tests.grpc_proxy.simulation import (
    Violation,
    compacted_start,
    frozen_client,
    random_watches,
    revocation,
    simulate,
    unnamed_users,
)
from trioetcd.client.transport import namespace
from trioetcd.grpc_proxy.upstream import Upstream
from trioetcd.grpc_proxy.watches import batches, permission
from trioetcd.grpc_proxy.watches.feed_stream import FeedStream
from trioetcd.grpc_proxy.watches.feeds import Feeds
from trioetcd.grpc_proxy.watches.sharing import Sharing

MAX_SEEDS = 30  # within which each bug must be noticed

# The guarantee that the bug breaks, a function, and a replacement in its source.
BUGS = {
    "joins-too-early": ("exact events", Sharing.start, "watcher.next < shared.floor", "False"),
    "resumes-at-the-present": ("exact events", Sharing.request, "max(feed.next - 1, 0)", "0"),
    "repeats-after-failover": (
        "exact events",
        Sharing._publish,
        "max(watcher.next, feed.next)",
        "watcher.next",
    ),
    "slow-client-skips": ("exact events", Sharing._publish, "batch.first", "batch.last + 1"),
    "ignores-filters": ("exact events", batches._is_wanted, "options & excluded_by", "False"),
    "early-progress": ("progress", Sharing._answer_progress, " <= watcher.source.reached", ""),
    "hides-compaction": ("compaction", Sharing.start, " or may_be_compacted", ""),
    "never-merges": ("sharing", Sharing._advance, "if feed.owner and", "if False and"),
    "buffers-events": ("bounded memory", Sharing._publish, "if accepting[client]", "if True"),
    "buffers-history": ("bounded memory", FeedStream._receive, "if self._owner", "if False"),
    "checks-one-key": ("credentials", permission._by_transaction, "range_.end", "b''"),
    "resumes-unchecked": ("credentials", Feeds._keep_open, "len(distinct) > 1", "False"),
    "shares-among-users": ("credentials", Sharing.add, ", client.user", ""),
    "open-range-escapes": ("namespace", namespace._range, "prefix_end(prefix)", "ALL"),
    "repeats-writes": ("writes at most once", Upstream._may_retry, "(is_write)", "(False)"),
}
# The phase that notices a bug, if it is not `random_watches`.  Only that phase runs, to save time.
PHASE = {
    "checks-one-key": unnamed_users,
    "hides-compaction": compacted_start,
    "shares-among-users": revocation,
    **dict.fromkeys(
        ("resumes-unchecked", "resumes-at-the-present", "repeats-after-failover"), revocation
    ),
    **dict.fromkeys(
        ("joins-too-early", "slow-client-skips", "buffers-events", "buffers-history"), frozen_client
    ),
}


def code_with(bug: str) -> CodeType:
    _, function, old, new = BUGS[bug]
    source = textwrap.dedent(inspect.getsource(function))
    assert source.count(old) == 1
    module = compile(source.replace(old, new), bug, "exec")
    # The code of the annotations comes before that of the function.
    return [one for one in module.co_consts if isinstance(one, CodeType)][-1]


def violations(error: BaseException) -> list[str]:
    if isinstance(error, BaseExceptionGroup):
        return [one for inner in error.exceptions for one in violations(inner)]
    return [str(error).partition(":")[0]] if isinstance(error, Violation) else []


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_the_guarantees_hold_under_faults(seed: int, seed_offset: int):
    simulate(seed + seed_offset)


@pytest.mark.parametrize("bug", BUGS)
def test_the_bug_still_applies_to_the_source(bug: str):
    assert code_with(bug).co_name == BUGS[bug][1].__name__


@pytest.mark.slow
@pytest.mark.timeout(600)  # if the bug is missed, all seeds run
@pytest.mark.core(3)
@pytest.mark.parametrize("bug", BUGS)
def test_the_bug_is_noticed_as_the_violation_that_it_is(bug: str, monkeypatch):
    guarantee, function, *_ = BUGS[bug]
    monkeypatch.setattr(function, "__code__", code_with(bug))
    for seed in range(MAX_SEEDS):
        try:
            simulate(seed, [PHASE.get(bug, random_watches)])
        except Exception as error:
            if guarantee in violations(error):
                return
    pytest.fail(f"no seed has broken the guarantee {guarantee!r}")
