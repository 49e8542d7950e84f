"""A machine's turn to restart its member: it holds a lock, and the cluster can do without it.

`doctor --can-stop` reserves nothing, so two machines could both get a yes.  Each therefore asks
only while it holds the lock, and keeps the lock until its member serves again.  The lock is held
through the other members, which keep running.  If its holder dies, the lock passes on, but the next
machine still gets a no for as long as that holder's member is down.

`ctl` runs as in the hourly snapshot's unit: as its user, with the member's certificate, and with
root's password.
"""

import json
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import Any

from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.util.cluster.contents import SNAPSHOT_SERVICE
from trioetcd.cli.util.cluster.installation.host import Caller
from trioetcd.cli.util.cluster.installation.service import RESTART_SECONDS, Service
from trioetcd.wire.errors import AuthFailed
from trioetcd.wire.support.text import decode_text

LOCK = "__trioetcd/restart"
LOCK_TTL_SECONDS = 30  # outlasts the election that the restart of a leader causes
LOCK_WAIT_SECONDS = 2 * RESTART_SECONDS
CAN_STOP_SECONDS = 20.0  # for the member that has restarted just before to catch up
RETRY_SECONDS = 1.0
MIN_MEMBERS = 3  # of a cluster that can do without a voter


class Cluster:
    """The member's cluster, as `ctl` sees it.  All methods raise CommandFailed."""

    def __init__(self, service: Service, passwords: Sequence[bytes], **overrides: str) -> None:
        """Log in with the first password that the cluster accepts.  `overrides` are variables."""
        self._host = service.host
        self._ctl = (str(service.program), "ctl")
        account, variables = service.caller(SNAPSHOT_SERVICE, overrides)
        for self.password in passwords:
            login = {"ETCDCTL_PASSWORD": decode_text(self.password).text.strip("\r\n")}
            self._caller = Caller(
                account, {**variables, **login} if variables.get("ETCDCTL_USER") else variables
            )
            try:
                self._list: Any = json.loads(self._run("member", "list", "--write-out=json"))
                return
            except CommandFailed as error:
                if AuthFailed.text not in error.text:
                    raise
        raise WrongPassword(
            "the cluster does not accept this machine's root password: see `trioetcd manual "
            "security 'Change the root password'`"
        )

    @contextmanager
    def turn(self) -> Iterator[None]:
        own, members = self._list["header"]["member_id"], self._list["members"]
        others = [url for one in members if one["ID"] != own for url in one.get("clientURLs", ())]
        variables = {**self._caller.variables}
        if others:
            variables["ETCDCTL_ENDPOINTS"] = ",".join(others)
        # `cat` ends with its input, so the lock is released even if this process is killed.
        hold = ("lock", f"--ttl={LOCK_TTL_SECONDS}", LOCK, "--", "sh", "-c", "echo; exec cat")
        caller = Caller(self._caller.account, variables)
        with ExitStack() as stack:
            try:
                holder = stack.enter_context(
                    self._host.running(*self._ctl, *hold, caller=caller, seconds=LOCK_WAIT_SECONDS)
                )
            except CommandFailed as error:
                raise CommandFailed(f"cannot get the lock {LOCK}: {error.text}") from error
            patience = CAN_STOP_SECONDS if len(members) >= MIN_MEMBERS else 0
            self._wait_for_yes(own, time.monotonic() + patience)
            if holder.poll() is not None:
                raise CommandFailed(f"the lock {LOCK} was lost")
            yield

    def _wait_for_yes(self, member_id: int, deadline: float) -> None:
        while True:
            try:
                self._run("doctor", f"--can-stop={member_id:x}")
                return
            except CommandFailed:
                if time.monotonic() >= deadline:
                    raise
            time.sleep(RETRY_SECONDS)

    def _run(self, *words: str) -> str:
        return self._host.run(*self._ctl, *words, caller=self._caller)


class WrongPassword(CommandFailed):
    """The cluster has accepted none of the passwords."""
