"""The back-pressure rule, stepped by hand."""

import pytest

from trioetcd.wire.back_pressure.backlog import (
    JUDGED_SECONDS,
    LIST_BYTES,
    LONG_BYTES,
    RESERVED_BYTES,
    SLOW_CHECKS,
    SOCKET_BYTES,
    VALUE_BYTES,
    Account,
    Backlog,
    Backlogs,
)

MB = 1 << 20


@pytest.mark.slow
def test_calls_wait_while_the_account_is_full_and_resume_in_order():
    account, resumed = Account(LONG_BYTES), []
    account.unsent = LONG_BYTES
    assert not any(account.admit(call, LIST_BYTES, 10, resumed.append) for call in "abc")
    account.leave("b")
    assert (resumed, account.request_bytes) == ([], 20)
    account.unsent -= 1
    account.advance()
    assert (resumed, account.request_bytes) == (["a", "c"], 0)


def test_responses_that_are_not_built_yet_count_by_their_reservations():
    account, resumed, fitting = Account(LONG_BYTES), [], RESERVED_BYTES // LIST_BYTES
    admitted = [account.admit(call, LIST_BYTES, 0, resumed.append) for call in range(fitting + 2)]
    assert admitted == [True] * fitting + [False] * 2
    account.leave(0)
    assert resumed == [fitting]
    assert account.admit(fitting, LIST_BYTES, 0, resumed.append)  # it keeps its turn


def test_unsent_lists_delay_no_short_response():
    backlog = Backlog()
    backlog.long.unsent = backlog.streams.unsent = 1000 * MB
    assert backlog.short.admit("get", VALUE_BYTES, 0, print)
    assert not backlog.long.admit("list", LIST_BYTES, 0, print)


def closed_after_ten_seconds(connections: dict[str, tuple[int, float]]) -> list[str]:
    """Each connection has a list of so many MB, and reads so many a second; the bound is 100."""
    total, closed, backlogs = Backlogs(100 * MB), [], {}
    for name, (size, _) in connections.items():
        backlogs[name] = Backlog(total, lambda _, name=name: closed.append(name))
        backlogs[name].long.unsent = size * MB
    for second in range(10):
        for name, backlog in backlogs.items():
            read = min(backlog.long.unsent, int(connections[name][1] * MB)) if second else 0
            backlog.long.unsent -= read
            backlog.report(read, lambda second=second: second)
    assert total.held == sum(one.long.unsent for n, one in backlogs.items() if n not in closed)
    return closed


@pytest.mark.parametrize(
    ("connections", "closed"),
    [
        ({"a": (50, 0), "b": (50, 0)}, []),
        ({"huge": (900, 1), "small": (1, 0)}, []),
        ({"huge": (900, 1), "small": (1, 0.1), "frozen": (1, 0)}, []),
        ({"a": (90, 0), "most": (95, 0), "b": (20, 0)}, ["most"]),
        ({"slow": (95, 1), "frozen": (60, 0), "also slow": (20, 1)}, ["frozen"]),
        ({"fast": (500, 200), "also fast": (500, 200), "frozen": (60, 0)}, []),
    ],
    ids=["within", "one huge list", "next to two kinds", "holds most", "reads least", "fast"],
)
def test_past_the_bound_only_the_worst_connection_is_closed(connections, closed):
    assert closed_after_ten_seconds(connections) == closed


def test_a_frozen_client_is_found_soon_although_its_socket_has_accepted_bytes():
    total, closed = Backlogs(10 * MB), []
    backlogs = [Backlog(total, closed.append) for _ in range(2)]
    for backlog in backlogs:
        backlog.short.unsent = 10 * MB
        backlog.report(0, lambda: 0.0)
    for backlog in backlogs:
        backlog.short.unsent -= SOCKET_BYTES
        backlog.report(SOCKET_BYTES, lambda: 0.01)
    backlogs[0].report(0, lambda: JUDGED_SECONDS)
    assert closed == [6 * MB]


class Connections:
    """Connections of one server, whose bound is 100 MB, in steps of a tenth of a second."""

    def __init__(self) -> None:
        self.total, self.closed, self._steps = Backlogs(100 * MB), [], 0
        self._rates: dict[Backlog, float] = {}

    def add(self, name: str, size: float, rate: float, count: int = 1) -> None:
        """Each has so many MB unsent, and reads so many a second."""
        for _ in range(count):
            backlog = Backlog(self.total, lambda _: self.closed.append(name))
            backlog.long.unsent = int(size * MB)
            backlog.report(0, self._now)
            self._rates[backlog] = rate

    def run(self, seconds: float) -> None:
        for _ in range(int(seconds * 10)):
            self._steps += 1
            for backlog, rate in self._rates.items():
                read = min(backlog.long.unsent, int(rate * MB / 10))
                backlog.long.unsent -= read
                backlog.report(read, self._now)

    def _now(self) -> float:
        return self._steps / 10


@pytest.mark.slow
@pytest.mark.parametrize("others_read", [0, 0.02], ids=["frozen", "slow"])
@pytest.mark.parametrize("rate", [0, 0.2, 5], ids=["is not served", "is hardly served", "reads"])
def test_a_new_response_does_not_pay_for_many_small_lagging_ones(others_read, rate):
    connections = Connections()
    connections.add("small", 1, others_read, count=200)
    connections.run(10)
    connections.add("new", 10, rate)
    connections.run(4)
    assert set(connections.closed) == {"small"}


@pytest.mark.slow
def test_a_slow_reader_does_not_pay_for_many_small_frozen_ones():
    connections = Connections()
    connections.add("frozen", 1, 0, count=200)
    connections.add("slow", 60, 1)
    connections.run(20)
    assert set(connections.closed) == {"frozen"}
    assert connections.total.held <= 101 * MB


def test_large_frozen_newcomers_do_not_cost_others_their_connections():
    connections = Connections()
    connections.add("small", 1, 0, count=5)
    connections.add("slow", 60, 1)
    connections.run(6)
    for _ in range(20):
        connections.add("large", 40, 0, count=3)
        connections.run(0.5)
        assert connections.total.held <= (150 + 2 * 40) * MB
    assert set(connections.closed) == {"large"}


def test_clients_that_are_reading_do_not_lag_before_they_have_filled_a_socket():
    connections = Connections()
    connections.add("reads", 10, 4, count=30)
    connections.run(3)
    assert connections.closed == []


def test_many_frozen_connections_are_closed_down_to_the_bound():
    assert len(closed_after_ten_seconds({str(n): (10, 0) for n in range(50)})) == 50 - 10 - 1


@pytest.mark.parametrize(
    ("unfinished", "received", "has_input", "closed_at"),
    [
        (11 * MB, [0] * 9, [False] * 9, [2]),
        (11 * MB, [2 * MB] * 9, [False] * 9, [2]),
        (11 * MB, [3 * MB] * 4 + [0] * 5, [False] * 9, [6]),
        (9 * MB, [0] * 9, [False] * 9, []),
        (11 * MB, [0, 0, 7 * MB] * 3, [False] * 9, []),
        (11 * MB, [0] * 9, [False, False, True] * 3, []),
    ],
    ids=["silent", "is slow", "stops", "within the bound", "sends on", "waits in our socket"],
)
def test_unfinished_requests_count_only_while_the_client_is_slow(
    unfinished, received, has_input, closed_at
):
    closed, check = [], 0
    backlog = Backlog(Backlogs(10 * MB), lambda _: closed.append(check))
    for check in range(9):
        backlog.received += received[check]
        # The checks are late, because the member is slow.
        backlog.check_input(unfinished, 0, has_input[check], lambda check=check: check * 60)
    assert closed == closed_at


def test_a_client_that_sends_again_stops_counting():
    backlog = Backlog()
    for _ in range(SLOW_CHECKS):
        backlog.check_input(MB, 0, False, lambda: 0)
    assert backlog.held == MB
    backlog.check_input(0, 0, False, lambda: 0)
    assert backlog.held == 0


def test_calls_that_wait_for_admission_do_not_make_a_good_reader_lag():
    closed = []
    backlog = Backlog(Backlogs(10 * MB), closed.append)
    backlog.short.unsent, backlog.short.request_bytes = MB, 100 * MB
    for second in range(10):
        backlog.report(5 * MB, lambda second=second: second)
    assert not closed


def test_a_shared_message_counts_for_those_that_have_yet_to_read_it():
    total, message = Backlogs(), bytes(12 * MB)
    reading, closing, frozen = backlogs = [Backlog(total) for _ in range(3)]

    def held() -> list[float]:
        for backlog in backlogs:
            backlog.report(0, lambda: 0)
        return [backlog.held / MB for backlog in backlogs]

    for backlog in backlogs:
        backlog.streams.unsent = len(message)
        backlog.share([message])
    assert held() == [4, 4, 4]
    reading.streams.unsent = 1 * MB  # of later messages
    reading.report(len(message), lambda: 0)
    assert held() == [1, 6, 6]
    closing.end()
    assert held() == [1, 0, 12]
    frozen.end()
    assert not total.sharers


def test_shared_pieces_stay_shared_while_the_longer_json_of_earlier_ones_is_read():
    total, pieces = Backlogs(), [bytes(2 * MB) for _ in range(3)]
    reading, frozen = Backlog(total), Backlog(total)
    for backlog in (reading, frozen):
        backlog.streams.unsent = 6 * MB
        backlog.share(pieces)
    reading.expansion, reading.streams.unsent = 3 * MB, 4 * MB
    reading.report(5 * MB, lambda: 0)
    assert (reading.held, reading.expansion) == (2 * MB, 0)
