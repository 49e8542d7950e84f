"""The admission of large requests on many connections, stepped by hand."""

from trioetcd.wire.back_pressure.backlog import Backlogs
from trioetcd.wire.back_pressure.request_limits import ADMITTED_BYTES, BUSY_PART
from trioetcd.wire.grpc.server.request_admission import RequestAdmission

CAPACITY = 16 << 20


class Request:
    is_admitted = False

    def open_window(self) -> None:
        self.is_admitted = True


def connect(total: Backlogs, count: int, size: int) -> tuple[RequestAdmission, list[Request]]:
    admission = RequestAdmission(CAPACITY, total, lambda: None)
    requests = [Request() for _ in range(count)]
    for request in requests:
        admission.ask(request, size)
    return admission, requests


def test_a_busy_member_admits_one_large_request_of_each_further_connection():
    total, size = Backlogs(), 2 << 20
    connections = [connect(total, 20, size) for _ in range(64)]
    assert total.admitted <= ADMITTED_BYTES + 64 * size
    for admission, requests in reversed(connections):  # the earlier ones are frozen meanwhile
        for request in requests:
            assert request.is_admitted
            admission.leave(request)
    assert total.admitted == 0


def test_a_busy_member_admits_a_part_of_the_capacity():
    total, size = Backlogs(), 32 << 10
    connect(total, 1, ADMITTED_BYTES)
    _, requests = connect(total, 100, size)
    assert sum(request.is_admitted for request in requests) * size == CAPACITY // BUSY_PART
