"""The steps of one consumer, against a model of the store.

The exploration shows that no order of steps loses an item.  These tests add what it leaves out:
refusals, deadlines, and which requests a consumer saves.
"""

from math import inf

import pytest

from tests.client.recipes.queue.exploration.store import Store
from trioetcd import errors, op
from trioetcd.client.recipes.queue.protocol import actions
from trioetcd.client.recipes.queue.protocol.actions import Now, Silence
from trioetcd.client.recipes.queue.protocol.consumer import (
    CLAIM_BATCH,
    CLEANUP_SECONDS,
    DOUBT_SECONDS,
    FULL_QUOTA_SECONDS,
    SHORT_JOB_SECONDS,
    Consumer,
    Ending,
    Kind,
    State,
)
from trioetcd.client.recipes.queue.protocol.keys import Attempt, QueueKeys, attempt_key, claim_key
from trioetcd.client.recipes.queue.protocol.memory import QueueMemory
from trioetcd.client.recipes.queue.protocol.policy import RetryPolicy
from trioetcd.client.recipes.queue.protocol.refusals import keep_reserve
from trioetcd.client.recipes.queue.protocol.view import Heads
from trioetcd.client.txn import decision_of
from trioetcd.wire.errors import Status

GET, TAKE, WORKER = Kind
KEYS = QueueKeys(b"q", has_priorities=False)
START, WALL, RIVAL = 10.0, 1000.0, 99  # the two clocks, and another worker's lease
ITEM = b"q/~seq-%016x-00000000"
FIRST, NEW = ITEM % 0, ITEM % 999
NO_ANSWER, FULL = errors.MaybeApplied(Status.UNAVAILABLE, "lost"), errors.QuotaExceeded("full")
DENIED = errors.PermissionDenied()
RESERVE = keep_reserve(KEYS)
DELAYED = op.put(KEYS.retry_key(FIRST, 0, 1, WALL - 1), b"0")
SUSPECT = op.put(attempt_key(FIRST), Attempt(2, 0, is_settled=True, is_suspect=True).encode())
RIVALS_TICKET = op.put(KEYS.tickets + b"rival", b"1", lease_id=RIVAL)
RIVALS_CLAIM = op.put(claim_key(FIRST), b"", lease_id=RIVAL)


class Run:
    """A consumer and its driver.  A step is named by its state, or else by its action."""

    def __init__(self, kind, items, *writes, slots=1, deadline=inf, **policy) -> None:
        self.memory, self.now = QueueMemory(), Now(START, WALL)
        self.consumer = Consumer(
            kind, KEYS, RetryPolicy(**policy), self.memory, b"me", slots=slots, deadline=deadline
        )
        self.store, self.action = Store().grant(RIVAL), None
        self._leases = iter(range(1, RIVAL))
        self.write(*(op.put(ITEM % n, b"%d" % n) for n in range(items)), *writes)

    def write(self, *then, when=()):
        self.store, result = self.store.apply(decision_of(when, then, ()).request({}))
        return result

    def perform(self):
        match self.action:
            case actions.Send(when, then):
                return self.write(*then, when=when)
            case actions.NeedLease() | actions.GrantLine():
                self.store = self.store.grant(lease := next(self._leases))
                return lease
            case actions.RevokeLine(lease):
                self.store = self.store.revoke(lease)
        return None

    def _step(self, reply=None) -> str:
        self.action = self.consumer.step(reply or self.perform(), self.now)
        assert isinstance(self.action, actions.Action)
        state = self.consumer.state
        return type(self.action).__name__ if state is State.READY else state.name

    def expect(self, steps: str, after=None) -> Run:
        """Take these steps.  `after` replaces the reply to the outstanding action."""
        taken = [self._step(after), *(self._step() for _ in steps.split()[1:])]
        assert " ".join(taken) == steps
        return self

    def until(self, step: str) -> Run:
        assert step in (self._step() for _ in range(20))
        return self

    def fails_with(self, error) -> None:
        assert self.expect("Fail", after=error).action.error is error

    def end(self, ending=Ending.SUCCEEDED, seconds=inf, jobs=1) -> Run:
        for claim in list(self.consumer.running)[:jobs]:
            self.consumer.end_job(claim, ending, self.now, seconds, "boom")
        return self

    def tell(self, event: str) -> Run:
        getattr(self.consumer, event)()
        return self

    def at(self, monotonic: float) -> Run:
        self.now = Now(monotonic, WALL + monotonic - START)
        return self

    def values(self, prefix: bytes) -> list[bytes]:
        return [kv.value for kv in self.store.below(prefix)]

    @property
    def record(self) -> Attempt:
        return Attempt.decode(*self.store.below(attempt_key(FIRST)))


# -- Nothing goes wrong


def test_get_removes_one_item_and_the_reserve_of_an_empty_queue():
    run = Run(GET, 1, RESERVE).expect("LOOKING REMOVING Deliver")
    assert (run.action.value, run.store.keys) == (b"0", ())
    run.tell("stop").expect("DONE")


def test_take_gets_its_lease_after_it_has_seen_an_item_and_leaves_nothing_behind():
    run = Run(TAKE, 1, RESERVE).expect("LOOKING LEASING CLAIMING Start")
    assert (list(run.action.values.values()), run.record) == ([b"0"], Attempt(1, WALL, lease_id=1))
    assert run.tell("stop").expect("BUSY").end().expect("LEAVING").action.until == inf
    assert run.expect("TIDYING").action.until == START + CLEANUP_SECONDS
    assert run.consumer.needs_reply
    assert run.expect("DONE").store.keys == ()


@pytest.mark.parametrize(
    ("policy", "batches"),
    [({}, [CLAIM_BATCH, 2]), ({"is_ordered": True}, [1] * 15), ({"is_serial": True}, [1])],
)
def test_a_worker_fills_its_slots_in_batches(policy, batches):
    run = Run(WORKER, 20, slots=15, **policy)
    assert [len(run.until("Start").action.values) for _ in batches] == batches
    run.expect("BUSY")


@pytest.mark.parametrize(("kind", "steps"), [(GET, "REMOVING Deliver"), (WORKER, "CLAIMING Start")])
def test_a_consumer_waits_with_a_ticket_and_gives_it_up_for_an_item(kind, steps):
    later = op.put(KEYS.retry_key(FIRST, 0, 1, WALL + 5), b"")
    run = Run(kind, 0, later, deadline=50).until("LOOKING").expect("JOINING LOOKING WAITING")
    line = run.memory.line
    assert run.action == actions.WatchQueue(
        run.store.revision, WALL + 5, line.lease_id, 50, run.store.revision
    )
    assert (run.values(KEYS.tickets), line.renewed_at) == ([b"1"], START)
    assert not run.consumer.needs_reply
    run.write(op.put(NEW, b""))
    assert run.expect(f"LOOKING {steps}").values(KEYS.tickets) == []
    run.tell("stop").expect("DONE" if kind is GET else "BUSY")


@pytest.mark.parametrize("rivals", [[], [RIVALS_TICKET]])
def test_only_the_last_consumer_in_the_line_revokes_its_lease(rivals):
    run = Run(TAKE, 0, *rivals).until("WAITING").tell("stop").expect("LEAVING")
    assert (run.action.until, run.consumer.needs_reply) == (START + CLEANUP_SECONDS, True)
    if not rivals:
        assert run.expect("TIDYING").action == actions.RevokeLine(1, START + CLEANUP_SECONDS)
    assert len(run.expect("DONE", after=None if rivals else DENIED).store.keys) == len(rivals)


@pytest.mark.parametrize(("items", "writes"), [(1, []), (2, []), (2, [RESERVE])])
def test_a_consumer_leaves_a_reserve_exactly_if_items_remain(items, writes):
    run = Run(TAKE, items, *writes).until("Start").tell("stop").end()
    run.memory.line.lease_id = RIVAL
    assert bool(run.expect("LEAVING DONE").values(KEYS.reserve)) == (items > 1)


def test_the_reserve_stays_if_an_item_arrives_before_its_removal():
    run = Run(TAKE, 1, RESERVE).until("Start").tell("stop").end().until("TIDYING")
    run.write(op.put(FIRST, b""))
    assert run.expect("DONE").values(KEYS.reserve)


def test_a_delayed_item_is_claimed_under_its_original_key():
    run = Run(TAKE, 0, DELAYED).expect("LOOKING LEASING FETCHING CLAIMING Start")
    assert (run.record.number, run.memory.experience.delayed_bytes) == (2, 1)


def test_many_plain_items_take_a_search_that_begins_again_after_a_compaction():
    run = Run(GET, 0, *(op.put(b"q/17%017d" % n, b"%d" % n) for n in range(9)))
    run.expect("LOOKING SEARCHING").expect("LOOKING SEARCHING", after=errors.Compacted())
    assert (run.action.view.length, run.action.needed) == (9, 1)
    assert run.expect("REMOVING Deliver", Heads(run.store.keys[7:], (), (), 2)).action.value == b"7"


@pytest.mark.parametrize(("slots", "steps"), [(5, "CLAIMING"), (6, "LOOKING CLAIMING")])
def test_a_view_is_read_again_only_if_it_shows_too_few_items(slots, steps):
    assert (
        len(Run(WORKER, 9, slots=slots).expect(f"LEASING LOOKING {steps} Start").action.values)
        == slots
    )


def test_a_worker_reports_other_keys_once_and_leaves_them():
    run = Run(WORKER, 2, op.put(b"q/nightly/last", b"x"))
    run.until("BUSY").end().until("BUSY").end().until("WAITING")
    [notice] = run.consumer.notices
    assert ("q/nightly/last" in notice.text, run.values(b"q/")) == (True, [b"x"])


def test_without_contention_no_ticket_is_written_and_leaving_reads_no_values():
    run = Run(TAKE, 9)
    run.memory.line.lease_id = RIVAL
    assert not run.until("CLAIMING").values(KEYS.tickets)
    items, _, _ = run.until("Start").tell("stop").end().expect("LEAVING").perform().listings
    assert [kv.value for kv in items] == [b""]


def test_a_worker_that_stops_right_after_its_last_acknowledgement_still_tidies():
    run = Run(WORKER, 1, RESERVE).until("BUSY").end().expect("LOOKING").tell("stop")
    assert run.expect("LEAVING TIDYING DONE").store.keys == ()


# -- Short jobs


def gathering(items=9, **options) -> Run:
    run = Run(WORKER, items, **options).until("BUSY").end(seconds=0, jobs=2)
    return run.expect("LOOKING CLAIMING_AHEAD GATHERING")


@pytest.mark.parametrize("options", [{"slots": 2}, {"is_serial": True}])
def test_short_jobs_take_one_request_for_each_batch(options):
    run, slots = gathering(**options), options.get("slots", 1)
    assert run.expect("GATHERING").action == actions.Sleep(START + SHORT_JOB_SECONDS)
    run.end(seconds=0, jobs=2).expect("CLAIMING_AHEAD GATHERING")
    assert len(run.values(KEYS.items)) == 9 - 2 * slots
    run.end(seconds=SHORT_JOB_SECONDS, jobs=2).expect("CLAIMING Start BUSY")


def test_a_worker_stops_reading_ahead_if_jobs_are_slow_or_fail_or_items_run_out():
    gathering().at(START + SHORT_JOB_SECONDS).expect("BUSY")
    gathering(slots=2).end(Ending.FAILED).end().expect("LOOKING")
    gathering(5, slots=2).end(seconds=0, jobs=2).expect("CLAIMING")
    gathering(2).end(seconds=0).expect("JOINING LOOKING WAITING")


@pytest.mark.parametrize(
    ("jobs", "step"), [(0, "CLAIMING"), (CLAIM_BATCH, "CLAIMING"), (14, "LOOKING")]
)
def test_the_view_of_a_claim_serves_the_next_one_if_the_acknowledgements_fit(jobs, step):
    run = Run(WORKER, 70, slots=15).until("BUSY").end(seconds=0, jobs=14)
    run.memory.experience.head_keys = 70
    run.until("GATHERING").at(START + 1).end(jobs=jobs).expect(step)


def test_a_claim_carries_no_more_acknowledgements_than_fit():
    run = Run(WORKER, 20, slots=15).until("BUSY").end().expect("LOOKING").end(jobs=14)
    assert len(run.expect("CLAIMING Start").values(KEYS.items)) == 19 - CLAIM_BATCH


def test_only_the_jobs_of_the_latest_claim_are_waited_for():
    run = gathering(slots=3)
    for claim in list(run.consumer.running)[1:]:
        run.consumer.end_job(claim, Ending.SUCCEEDED, run.now)
    run.expect("CLAIMING")


@pytest.mark.parametrize(("seconds", "step"), [(inf, "CLAIMING"), (0, "CLAIMING_AHEAD")])
def test_an_acknowledgement_within_a_claim_needs_its_own_claim(seconds, step):
    run = gathering().end(seconds=seconds).expect(step)
    run.write(op.delete_prefix(KEYS.claims))
    assert len(run.expect("LOOKING").values(KEYS.items)) == 8


# -- Other workers


@pytest.mark.parametrize(("kind", "step"), [(GET, "REMOVING"), (TAKE, "CLAIMING")])
def test_a_consumer_that_has_lost_a_race_lines_up_for_a_while(kind, step):
    for seconds, steps in ((0, f"LOOKING {step}"), (60, step)):
        run = Run(kind, 3).until(step)
        run.write(RIVALS_CLAIM, RIVALS_TICKET)
        run.expect("LOOKING").at(START + seconds).expect(steps)
        assert run.memory.line.has_rivals


@pytest.mark.parametrize(("kind", "step"), [(GET, "REMOVING"), (TAKE, "CLAIMING")])
def test_nothing_is_taken_from_an_ordered_queue_whose_claims_have_changed(kind, step):
    run = Run(kind, 1, is_ordered=True).until(step)
    run.write(op.put(claim_key(b"q/other"), b"", lease_id=RIVAL))
    run.expect("LOOKING")


def test_an_idle_take_gives_up_its_lease():
    run = Run(TAKE, 1).until("CLAIMING")
    run.write(RIVALS_CLAIM)
    assert run.expect("LOOKING JOINING LOOKING DropLease LOOKING WAITING").consumer.lease_id == 0


@pytest.mark.parametrize(("items", "is_ordered"), [(1, False), (2, True)])
def test_items_are_left_to_the_worker_ahead_until_the_deadline(items, is_ordered):
    run = Run(GET, 0, RIVALS_TICKET, deadline=50, is_ordered=is_ordered).expect(
        "LOOKING LOOKING WAITING"
    )
    run.write(*(op.put(ITEM % n, b"") for n in range(items)))
    run.expect("LOOKING WAITING").at(50).expect("LOOKING REMOVING")


def test_at_its_deadline_a_consumer_still_prefers_its_own_share():
    run = Run(GET, 0, RIVALS_TICKET, deadline=50).until("WAITING").at(50)
    run.memory.line.has_rivals = True
    run.write(op.put(ITEM % 1, b"1"), op.put(ITEM % 2, b"2"))
    assert run.until("Deliver").action.value == b"2"


def test_a_worker_that_sees_the_line_advance_renews_it():
    run = Run(GET, 0, RIVALS_TICKET).until("WAITING")
    run.memory.line.checked_at = START
    run.write(op.put(ITEM % 1, b""), op.put(ITEM % 2, b""))
    assert run.expect("LOOKING RENEWING").action == actions.RenewLine(RIVAL)
    run.expect("REMOVING")


def test_an_empty_queue_fails_at_the_deadline_without_a_ticket():
    error = Run(GET, 0, deadline=START).expect("LOOKING Fail").action.error
    assert isinstance(error, errors.NotAcquired)
    assert "'q'" in str(error)


# -- Jobs that do not succeed


def test_a_failed_job_keeps_its_slot_until_its_item_is_delayed():
    run = Run(WORKER, 2).until("BUSY").end(Ending.FAILED)
    assert [run.consumer.owes(lease) for lease in (1, 2)] == [True, False]
    run.expect("LEAVING LEAVING LOOKING")
    assert run.values(KEYS.retry_key(FIRST, 0, 1, WALL + 1)) == [b"0"]


@pytest.mark.parametrize(("is_ordered", "step"), [(False, "CLAIMING"), (True, "LOOKING")])
def test_a_failure_holds_the_other_slots_back_only_in_an_ordered_queue(is_ordered, step):
    run = Run(WORKER, 4, slots=2, is_ordered=is_ordered).until("BUSY")
    run.end(Ending.FAILED).end().expect(f"LOOKING {step}").expect(
        "JOINING" if is_ordered else "Start"
    )
    assert run.values(FIRST) == [b"0"]


def test_the_last_failure_makes_a_dead_letter_and_a_warning():
    run = Run(WORKER, 1, max_attempts=1).until("BUSY").end(Ending.FAILED).until("WAITING")
    [letter], [notice] = run.values(KEYS.dead), run.consumer.notices
    assert (b"boom" in letter, "boom" in notice.text, run.values(FIRST)) == (True, True, [])


@pytest.mark.parametrize(
    "record", [Attempt(1, 0, lease_id=5), Attempt(1, 0, True, fatal_error="boom")]
)
def test_a_crash_or_a_missing_dead_letter_is_settled_by_all_but_get(record):
    written = op.put(attempt_key(FIRST), record.encode())
    Run(GET, 1, written, max_attempts=1).expect("LOOKING REMOVING Deliver")
    run = Run(TAKE, 1, written, max_attempts=1).expect("LOOKING LOOKING")
    assert not run.consumer.owes(record.lease_id)
    [letter] = run.expect("LOOKING JOINING").values(KEYS.dead)
    assert record.fatal_error.encode() in letter
    assert b"null" not in letter


@pytest.mark.parametrize("ending", Ending)
def test_a_job_that_ends_after_its_lease_has_no_outcome_unless_it_was_cut_off(ending):
    run = Run(WORKER, 1).until("BUSY").tell("lose_lease").tell("lose_lease").expect("BUSY")
    assert list(run.memory.experience.lost_leases) == [1]
    run.end(ending).expect("WRITING LEASING" if ending is Ending.CUT_OFF else "LEASING")
    assert run.record.number == (ending is not Ending.CUT_OFF)


def test_an_abandoned_job_counts_but_a_job_that_outlives_its_process_does_not():
    assert not Run(WORKER, 1).until("BUSY").end(Ending.ABANDONED).consumer.owes(1)
    run = Run(WORKER, 1).until("BUSY").tell("prepare_for_exit").expect("LEAVING BUSY")
    assert (run.record.number, len(run.values(claim_key(FIRST)))) == (0, 2)


@pytest.mark.parametrize("event", ["stop", "lose_lease"])
@pytest.mark.parametrize("step", ["LOOKING", "FETCHING", "CLAIMING"])
def test_no_job_starts_after_a_stop_or_under_a_lost_lease(step, event):
    run, has_claimed = Run(WORKER, 0, DELAYED).until(step), step == "CLAIMING"
    assert run.consumer.needs_reply == has_claimed
    writing, last = ("LEAVING ", "DONE") if event == "stop" else ("WRITING ", "LEASING")
    run.tell(event).expect(writing * has_claimed + last)
    assert not any(kv.lease_id for kv in run.store.keys)


@pytest.mark.parametrize("step", ["LEASING", "LOOKING", "FETCHING", "CLAIMING"])
def test_a_paused_worker_holds_nothing_and_spends_no_attempt(step):
    run = Run(WORKER, 0, DELAYED).until(step)
    run.consumer.is_paused = True
    run.until("BUSY")
    assert not run.consumer.running
    assert not any(kv.lease_id for kv in run.store.keys)
    run.consumer.is_paused = False
    [claim] = run.until("Start").action.values
    assert claim.attempt.number == 2  # the delayed item has had one


def test_take_claims_nothing_after_a_stop_or_without_its_lease():
    Run(TAKE, 0, DELAYED).until("LEASING").tell("stop").expect("DONE")
    Run(TAKE, 0, DELAYED).until("FETCHING").tell("lose_lease").expect("LOOKING LEASING")


@pytest.mark.parametrize(("kind", "has_lease"), [(TAKE, True), (TAKE, False), (WORKER, True)])
def test_a_deleted_claim_is_reported_if_a_caller_waits_and_else_acknowledged_late(kind, has_lease):
    run = Run(kind, 1).until("Start").tell("stop").end()
    run.write(op.delete(claim_key(FIRST)))
    if not has_lease:
        run.tell("lose_lease")
    if kind is TAKE and has_lease:
        error = run.expect("LEAVING Fail").action.error
        assert (type(error), error.lease_id) == (errors.LeaseLost, 1)
        assert error.key == claim_key(FIRST)
        assert run.expect("DONE").values(FIRST)
    else:
        assert not run.expect("LEAVING LEAVING DONE").values(FIRST)


@pytest.mark.parametrize("is_suspect", [False, True])
@pytest.mark.parametrize(
    ("step", "event"),
    [
        ("CLAIMING", lambda run: run.tell("abandon")),
        ("CLAIMING", lambda run: run.expect("BackOff", after=NO_ANSWER)),
        ("BUSY", lambda run: run.tell("abandon")),
        ("BUSY", Run.end),
    ],
)
def test_a_suspect_bars_others_from_its_claim_to_its_end(step, event, is_suspect):
    run = Run(WORKER, 1, *[SUSPECT] * is_suspect)
    experience = run.memory.experience
    experience.runs_suspect = not is_suspect  # in another consumer of this client
    run.until(step)
    assert experience.runs_suspect
    event(run)
    assert experience.runs_suspect == (not is_suspect)


def test_a_suspect_is_not_claimed_if_another_one_has_started_since_the_view():
    run = Run(TAKE, 1, SUSPECT).until("LEASING")
    run.memory.experience.runs_suspect = True
    assert run.expect("LOOKING").tell("abandon").memory.experience.runs_suspect


def test_an_abandoned_consumer_owes_nothing():
    assert not Run(WORKER, 1).until("BUSY").end().tell("abandon").consumer.owes(1)


def test_a_worker_replaces_its_lease_before_it_waits_and_may_then_owe_for_both():
    run = Run(WORKER, 1, slots=2).until("WAITING").expect("LOOKING").tell("lose_lease")
    run.expect("LEASING").write(op.put(NEW, b""))
    consumer = run.until("CLAIMING").end(Ending.CUT_OFF).consumer
    assert [consumer.owes(lease) for lease in (1, consumer.lease_id)] == [True, True]


# -- Outages


@pytest.mark.parametrize("items", [0, 1])
def test_an_interrupted_wait_or_outcome_leaves_no_ticket_behind(items):
    run = Run(WORKER, items, slots=2).until("WAITING").tell("stop").end()
    if items:
        run.expect("LEAVING")
    assert not run.expect("LEAVING", after=Silence.INTERRUPTED).until("DONE").values(KEYS.tickets)


def test_a_refused_acknowledgement_does_not_explain_why_an_item_is_gone():
    run = Run(TAKE, 1).until("Start").tell("stop").end().expect("LEAVING")
    run.expect("BackOff", after=errors.NoLeader()).write(
        op.delete(FIRST), op.delete(claim_key(FIRST))
    )
    run.expect("LEAVING Fail", after=Silence.INTERRUPTED)


def test_a_client_that_has_reached_the_queue_before_waits_for_its_servers():
    run = Run(GET, 0).expect("LOOKING")
    run.memory.has_responded = True
    assert run.expect("BackOff", after=NO_ANSWER).action.rounds == 0


@pytest.mark.parametrize("has_arrived", [False, True])
@pytest.mark.parametrize(
    ("reply", "steps"), [(NO_ANSWER, "BackOff LEAVING"), (Silence.INTERRUPTED, "LEAVING")]
)
def test_an_unanswered_claim_is_void_or_handed_back(reply, steps, has_arrived):
    run = Run(TAKE, 1).until("CLAIMING")
    claim = run.action
    if has_arrived:
        run.perform()
    run.tell("stop").expect(steps, after=reply).until("DONE")
    assert not run.write(*claim.then, when=claim.when).succeeded
    assert run.record.number == 0


def test_an_unanswered_acknowledgement_is_repeated_even_after_the_deadline():
    run = Run(TAKE, 1, deadline=START).until("Start").tell("stop").end().expect("LEAVING")
    run.at(500).perform()
    run.expect("BackOff LEAVING DONE", after=NO_ANSWER)


@pytest.mark.parametrize("reply", [NO_ANSWER, DENIED, Silence.INTERRUPTED])
def test_the_removal_of_a_ticket_is_not_repeated(reply):
    Run(GET, 0).until("WAITING").tell("stop").expect("LEAVING").expect("DONE", after=reply)


def test_get_repeats_a_removal_only_if_it_was_refused():
    run = Run(GET, 1).until("REMOVING").expect("BackOff LOOKING REMOVING", after=errors.NoLeader())
    run.fails_with(NO_ANSWER)


def test_the_pauses_grow_until_a_server_responds_and_need_a_first_response():
    run = Run(GET, 0).expect("LOOKING")
    run.fails_with(NO_ANSWER)
    for _ in range(2):
        run.until("WAITING")
        for rounds in range(3):
            assert run.expect("LOOKING").expect("BackOff", after=NO_ANSWER).action.rounds == rounds
    run.expect("LOOKING").fails_with(errors.UserEmpty())


@pytest.mark.parametrize(
    ("prepare", "seconds"),
    [
        (lambda run: run.until("LEASING"), 0),
        (lambda run: run.until("CLAIMING"), DOUBT_SECONDS),
        (lambda run: run.until("CLAIMING").expect("BackOff LOOKING", NO_ANSWER), DOUBT_SECONDS),
        (lambda run: run.until("BUSY").end().expect("LOOKING JOINING"), DOUBT_SECONDS),
    ],
)
def test_only_a_claim_in_doubt_extends_the_deadline(prepare, seconds):
    prepare(Run(TAKE, 1, deadline=50)).at(49.9 + seconds).expect("BackOff", errors.NoLeader())
    prepare(Run(TAKE, 1, deadline=50)).at(50 + seconds).fails_with(errors.NoLeader())


def test_a_lease_that_has_expired_is_replaced():
    gone = errors.LeaseNotFound()
    gathering().end(seconds=0).expect("CLAIMING_AHEAD").expect("LOOKING", after=gone)
    Run(WORKER, 1).until("CLAIMING").expect("DropLease LEASING", after=gone)
    Run(GET, 0).expect("LOOKING JOINING LOOKING").expect("LOOKING JOINING", after=gone)


# -- Refusals


def test_a_refused_worker_trades_the_reserve_for_one_claim_and_restores_it():
    run = Run(WORKER, 5, RESERVE, slots=3).until("CLAIMING").expect("LOOKING CLAIMING Start", FULL)
    assert (len(run.action.values), run.values(KEYS.reserve)) == (1, [])
    assert len(run.end().until("Start").action.values) == 3
    assert run.values(KEYS.reserve)


@pytest.mark.parametrize("rival", [None, RIVALS_CLAIM, RIVALS_TICKET])
@pytest.mark.parametrize("is_gone", [False, True])
def test_a_full_quota_is_waited_out_only_if_other_workers_use_the_space(rival, is_gone):
    writes = [rival] if rival else []
    run = Run(TAKE, 2, *writes * is_gone).until("CLAIMING").expect("LOOKING CLAIMING", after=FULL)
    run.expect("CHECKING", after=FULL).write(
        *[op.delete_prefix(KEYS.claims)] if is_gone else writes
    )
    if rival:
        assert run.expect("WAITING").action.next_due == WALL + FULL_QUOTA_SECONDS
        run.expect("LOOKING CLAIMING").expect("CHECKING", after=FULL)
        run.write(op.put(KEYS.tickets + b"late", b"1", lease_id=RIVAL))
        run.tell("stop").expect("DONE")
    else:
        assert run.expect("Fail").action.error is FULL


def test_an_item_that_is_too_large_to_move_is_claimed_where_it_is():
    run, large = Run(TAKE, 0, DELAYED).until("CLAIMING"), errors.RequestTooLarge()
    run.expect("LOOKING FETCHING CLAIMING", large).expect("LOOKING CLAIMING", large).fails_with(
        large
    )


def test_a_consumer_waits_without_a_ticket_that_was_refused_and_asks_again_later():
    run = Run(GET, 0).expect("LOOKING JOINING LOOKING").expect("LOOKING", after=FULL)
    assert not run.expect("WAITING").values(KEYS.tickets)
    assert run.until("WAITING").values(KEYS.tickets)


def test_a_consumer_whose_claim_is_denied_gives_up_its_ticket():
    run = Run(TAKE, 0).until("WAITING")
    run.write(op.put(FIRST, b""))
    assert not run.until("CLAIMING").expect("LOOKING CLAIMING", after=DENIED).values(KEYS.tickets)


def test_after_a_refusal_an_outcome_never_travels_with_a_claim():
    run = Run(WORKER, 4, slots=2).until("BUSY").end().until("CLAIMING")
    run.expect("LOOKING", after=FULL).end().expect("WRITING")


def test_a_dead_letter_that_is_refused_again_keeps_a_valid_record():
    dead = op.put(attempt_key(FIRST), Attempt(1, 0, True, fatal_error="boom").encode())
    run = Run(TAKE, 1, dead, max_attempts=1).expect("LOOKING LOOKING LOOKING")
    run.expect("WRITING", after=FULL).expect("WRITING LOOKING", after=FULL)
    assert (run.record.number, run.record.fatal_error) == (1, "boom")


def test_a_refusal_is_reported_when_there_is_nothing_smaller_to_ask_for():
    Run(GET, 0).until("WAITING").fails_with(DENIED)
    Run(WORKER, 0).until("LEASING").fails_with(errors.NoSpace())
    Run(TAKE, 1).until("CLAIMING").expect("LOOKING CLAIMING", after=DENIED).fails_with(DENIED)
    Run(GET, 1).until("REMOVING").expect("LOOKING REMOVING", after=DENIED).fails_with(DENIED)
    run = Run(WORKER, 1).until("BUSY").end().expect("LOOKING")
    for _ in range(2):
        run.expect("WRITING", after=DENIED)
    run.fails_with(DENIED)
    assert not run.expect("WRITING LOOKING").values(FIRST)


@pytest.mark.parametrize(("is_stopping", "step"), [(False, "Fail"), (True, "WRITING")])
def test_a_refused_withdrawal_is_left_to_the_lease_only_if_that_will_end(is_stopping, step):
    run = Run(WORKER, 1).until("CLAIMING").expect("BackOff LOOKING", after=NO_ANSWER)
    if is_stopping:
        run.tell("stop")
    run.expect("WRITING", after=FULL).expect("WRITING", after=FULL).expect(step, after=FULL)


def test_a_dead_letter_that_the_role_may_not_write_is_recorded_and_reported():
    run = Run(WORKER, 1, max_attempts=1, retry_delay=0).until("BUSY").end(Ending.FAILED)
    run.expect("LEAVING LEAVING").expect("WRITING", after=DENIED).expect(
        "WRITING Fail", after=DENIED
    )
    assert (run.action.error, run.record.fatal_error, run.record.due) == (DENIED, "boom", WALL + 1)


def test_a_failure_that_cannot_be_stored_is_remembered_until_the_next_attempt():
    run = Run(WORKER, 1).until("BUSY").end(Ending.FAILED).expect("LEAVING LEAVING")
    for _ in range(3):
        run.expect("WRITING", after=FULL)
    assert run.until("WAITING").at(START + 1).until("Start").record.number == 2
    assert not run.memory.experience.unrecorded


def test_more_outcomes_than_fit_into_a_transaction_are_written_before_the_next_view():
    Run(WORKER, 18, slots=18).until("BUSY").end(Ending.FAILED, jobs=17).end().expect(
        "WRITING LOOKING"
    )
