"""A watch of past events that is complete through etcd's gRPC proxy too.

Source: etcd 3.5.1 server/proxy/grpcproxy/watch_broadcasts.go (coalesce).
"""

from trioetcd.cli.ctl.finite_watch import FiniteWatch
from trioetcd.wire.pb import etcdserverpb


class PagedWatch(FiniteWatch):
    """Reads one message of events, a page, from each stream, and then resumes on a new stream.

    After the first message, etcd's gRPC proxy takes a watcher for up to date.  It may merge the
    watcher with another one of the same keys, and so skip events.
    """

    def _handle(self, answer: etcdserverpb.WatchResponse) -> None:
        ends_page = bool(answer.events or self._begun) and not answer.fragment
        super()._handle(answer)
        if ends_page:
            self._drop()
