"""Finds out to which queue a dead letter belongs.

A letter's key begins with `NAMESPACE__NAME/dead/`.  If the namespace or the name contains another
`__`, several queues share that key, but not the keys of their items.  A letter that is requeued in
the wrong one never reaches its workers.  Only the keys that workers write tell the queues apart.
"""

import re
from contextlib import suppress
from itertools import islice
from typing import NamedTuple

from trioetcd.cli.ctl.session import Session
from trioetcd.client import Client
from trioetcd.client.recipes.queue.protocol.keys import QueueKeys
from trioetcd.wire.errors import PermissionDenied
from trioetcd.wire.go import go_quote

MAX_CANDIDATES = 20  # of one key, which may consist of nothing but underscores
CLAIM_KEYS = 100  # that are read to find a worker
_SEPARATOR = re.compile(rb"(?=__.)", re.DOTALL)  # matches twice in `___a`
_OPEN_END = re.compile(rb"\w\Z")  # a usual namespace is empty, or ends with a mark such as `/`


class QueueName(NamedTuple):
    namespace: bytes
    name: bytes

    @property
    def stem(self) -> bytes:
        """What precedes `/dead/` in the keys of its letters."""
        return self.namespace + b"__" + self.name

    def __str__(self) -> str:
        return f"the queue {go_quote(self.name)} in the namespace {go_quote(self.namespace)}"


def candidates(stem: bytes) -> list[QueueName]:
    """The queues whose letters have this stem, the most usual namespaces first."""
    cuts = [found.start() for found in islice(_SEPARATOR.finditer(stem), MAX_CANDIDATES)]
    queues = [QueueName(stem[:cut], stem[cut + 2 :]) for cut in reversed(cuts)]
    return sorted(queues, key=lambda queue: bool(_OPEN_END.search(queue.namespace)))


async def possible_owners(session: Session, client: Client, queue: QueueName) -> list[QueueName]:
    """The queues that may own the letters which `queue` shows.  `client` has no namespace.

    Of the queues that share the letters' keys, these are the ones with workers, or else all.
    """
    queues = candidates(queue.stem)
    if queue not in queues:
        queues.append(queue)
    if len(queues) == 1:
        return queues
    return [one for one in queues if await _has_workers(session, client, one)] or queues


async def likelier_owner(session: Session, client: Client, queue: QueueName) -> QueueName | None:
    """The first candidate for the letters of `queue`, unless that is `queue`, or it has workers.

    A list of the queues in too short a namespace takes the rest of it for a part of the name.
    """
    first = next(iter(candidates(queue.stem)), queue)
    return None if first == queue or await _has_workers(session, client, queue) else first


async def _has_workers(session: Session, client: Client, queue: QueueName) -> bool:
    """The reserve is no evidence, because a put into the wrong queue writes it too."""
    prefix = queue.namespace + QueueKeys(queue.name, has_priorities=False).claims
    with suppress(PermissionDenied), session.limit():
        claims = await client.get_prefix(prefix, limit=CLAIM_KEYS, keys_only=True)
        return any(b"/~reserve-" not in kv.key for kv in claims)
    return False
