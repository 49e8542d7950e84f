"""Runs the tables on a deployment, and describes each result that differs from the model."""

import asyncio
import re
import shlex
from collections.abc import Iterator
from functools import partial
from typing import Any

import trio

from tests.cli.ctl.terminal import Printed
from tests.interop.crossing import model
from tests.interop.crossing.awaitable import Awaitable, finish
from tests.interop.crossing.calls import Call
from tests.interop.crossing.commands import Row
from tests.interop.crossing.deployment import LEASES, Deployment
from tests.interop.crossing.refusals import Needs, may_succeed, refusals
from tests.interop.crossing.script import Script
from tests.polling import TIMEOUT_SECONDS
from trioetcd import aio, blocking, open_client
from trioetcd.errors import EtcdError

PATIENCE = ("--command-timeout=30s", "--dial-timeout=10s")  # for a busy machine


class OwnKeys:
    """The model of one program's keys.  It leaves out the recipes' records below `jobs/`."""

    def __init__(self, deployment: Deployment, program: str) -> None:
        self.prefix = model.own_prefix(program)
        self._deployment = deployment
        self._expected: model.Changes = {"leased": "old"}
        for key, _, value in model.keys_at(self.prefix):
            self._expected[key.removeprefix(self.prefix)] = value

    def differing(self, changes: model.Changes) -> list[str]:
        """The keys in the store that are not as the model has them after these changes."""
        listing = self._deployment.root.namespace(self.prefix).get_prefix("")
        found = {kv.key.decode(): kv.text for kv in listing if not kv.key.startswith(b"jobs/")}
        expected = self._expected | changes
        return [key for key in found | expected if found.get(key) != expected.get(key)]

    def judge(self, needs: Needs, changes: model.Changes, error: str | None) -> Iterator[str]:
        """Work either makes all its changes, or is refused for a known reason and makes none."""
        setup = self._deployment.setup
        if error is None:
            self._expected |= changes
            if not may_succeed(needs, setup):
                yield f"was not refused with {refusals(needs, setup)}"
        elif not any(re.search(text, error) for text in refusals(needs, setup)):
            yield f"failed with {error[-400:]!r}"
        if keys := self.differing({}):
            yield f"left wrong keys, such as {keys[:5]}"


class Commands:
    """The commands of one release."""

    def __init__(self, deployment: Deployment, program: str, script: Script) -> None:
        self._deployment, self._script = deployment, script
        self._keys = OwnKeys(deployment, program)
        self._names = {
            "OWN/": self._keys.prefix,
            "JOBS/": f"app/{program}/jobs/",
            "LEASE": f"{LEASES[program]:016x}",
        }
        mirror = [flag.replace("--", "--dest-", 1) for flag in deployment.access_flags]
        self._arguments = {
            "DESTINATION": shlex.join([deployment.urls[0], *mirror]),
            "REVISION": str(model.LATE + model.PROGRAMS.index(program)),
        }

    def run(self, row: Row) -> tuple[Printed, list[str]]:
        """What the command has printed, with capitals for the program's names, and its faults."""

        def is_done(output: str) -> bool:
            return row.accepts(self._general(output)) and not self._keys.differing(row.changes)

        urls = self._deployment.urls[: 1 if row.line.startswith("snapshot") else None]
        flags = [f"--endpoints={','.join(urls)}", *self._deployment.access_flags, *PATIENCE]
        words, stdin = shlex.split(self._filled(row.line)), self._filled(row.stdin)
        done = self._script.run([*flags, *words], stdin, is_done if row.is_endless else None)
        done = done._replace(out=self._general(done.out))
        error = done.out + done.err if done.status else None
        faults = list(self._keys.judge(row.needs, row.changes, error))
        if done.status == 0 and not row.accepts(done.out):
            faults.append(f"printed {len(done.out)} wrong characters, ending {done.out[-300:]!r}")
        return done, faults

    def doctor_faults(self) -> Iterator[str]:
        """`doctor` has no control, because its report differs from release to release."""
        setup, urls = self._deployment.setup, ",".join(self._deployment.urls)
        flags = [f"--endpoints={urls}", *self._deployment.access_flags, *PATIENCE, "doctor"]
        programs = {"mixed": ["etcd", "trioetcd"]}.get(setup.server, [setup.server])
        report = self._script.run(flags).out
        expected = [f"^{len(programs)} of {len(programs)} members answer\n"]
        expected += [rf"[:;] {program} \S+ \(m{at}\)" for at, program in enumerate(programs)]
        if setup.route.endswith("proxy"):
            expected = ["is a gRPC proxy"]
        yield from (f"no {one!r} in {report!r}" for one in expected if not re.search(one, report))
        if not (done := self._script.run([*flags, "--can-stop=m0"])).out.startswith("m0 cannot"):
            yield f"a voter that the majority needs may stop: {done}"
        if setup.user != "nobody":
            wrong = [flag.replace(":secret", ":wrong") for flag in flags]
            for done in map(self._script.run, (wrong, [*wrong, "--can-stop=m0"])):
                if "password is wrong" not in done.out.partition("\n")[0]:
                    yield f"the first line does not name the wrong password: {done}"

    def _filled(self, text: str) -> str:
        for capitals, meaning in (self._names | self._arguments).items():
            text = text.replace(capitals, meaning)
        return text

    def _general(self, text: str) -> str:
        for capitals, meaning in self._names.items():
            text = text.replace(meaning, capitals)
        return text


class Clients:
    """The three clients, each with keys of its own."""

    def __init__(self, deployment: Deployment) -> None:
        self._deployment = deployment
        self._keys = {name: OwnKeys(deployment, name) for name in _RUNNERS}

    def run(self, call: Call) -> Iterator[str]:
        """Yield the faults, or raise the call's failed assertion."""
        for name, run in _RUNNERS.items():
            keys = self._keys[name]
            error = run(partial(self._error_of, call, keys.prefix))
            yield from (f"{name} {fault}" for fault in keys.judge(call.needs, call.changes, error))

    async def _error_of(self, call: Call, prefix: str, opener: Any) -> str | None:
        try:
            async with opener(*self._deployment.urls, **self._deployment.client_options) as client:
                await call.run(client, client.namespace(prefix))
        except EtcdError as error:
            return str(error)
        return None


async def _in_trio(work: Any) -> Any:
    with trio.fail_after(TIMEOUT_SECONDS):
        return await work(open_client)


_RUNNERS = {
    "trio": lambda work: trio.run(_in_trio, work),
    "asyncio": lambda work: asyncio.run(asyncio.wait_for(work(aio.open_client), TIMEOUT_SECONDS)),
    "blocking": lambda work: finish(work(Awaitable(blocking.open_client))),
}
