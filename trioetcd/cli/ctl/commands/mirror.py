"""make-mirror: copies this cluster's keys and their changes to another cluster.

Source: etcd etcdctl/ctlv3/command/make_mirror_command.go.
"""

from __future__ import annotations

import trio

from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.commands.keys import encoded
from trioetcd.cli.ctl.member_pages import unreachable_reason
from trioetcd.cli.ctl.mirror import Mirror, Plan
from trioetcd.cli.ctl.session import Access, secured_access, user_of
from trioetcd.cli.errors import Misused
from trioetcd.cli.pflag import Flag, Parsed
from trioetcd.wire.support.tasks import background_tasks

TOLD_SECONDS = 30.0  # between two outputs of the total; etcdctl's value


async def make_mirror(invocation: Invocation) -> None:
    """Mirror until one of the clusters refuses a call."""
    destination = invocation.only_argument("make-mirror takes one destination argument")
    plan = plan_of(invocation.parsed)
    session, access = invocation.session, _access(invocation)
    destination = session.hide_password(destination)
    source = await session.client()
    copy = await session.client_at(access, destination)
    mirror = Mirror(source, copy, plan)

    async def tell() -> None:
        while True:
            await trio.sleep(TOLD_SECONDS)
            session.console.print(f"{mirror.total}\n")

    async def complain() -> None:
        """Print which cluster cannot be reached, while calls are repeated."""
        await trio.sleep(session.parsed.seconds("dial-timeout"))
        while True:
            for endpoint in session.endpoints:
                if why := await unreachable_reason(session, endpoint):
                    session.console.complain(f"{endpoint}: {why}")
            if why := await unreachable_reason(session, destination, access):
                session.console.complain(f"destination {destination}: {why}")
            await trio.sleep(TOLD_SECONDS)

    async with background_tasks(tell, complain):
        await mirror.run()


def plan_of(parsed: Parsed) -> Plan:
    """Raises CommandFailed."""
    prefix, destination = encoded(parsed.text("prefix")), encoded(parsed.text("dest-prefix"))
    if parsed.is_on("no-dest-prefix") and destination:
        raise Misused(
            "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one"
        )
    if not destination and not parsed.is_on("no-dest-prefix"):
        destination = prefix
    return Plan(prefix, destination, parsed.number("rev"), parsed.number("max-txn-ops"))


def _access(invocation: Invocation) -> Access:
    """Access to the destination; keepalive settings are the same for both clusters."""
    parsed = invocation.parsed
    user, password = user_of(
        parsed.text("dest-user"),
        parsed.text("dest-password"),
        lambda _: invocation.session.console.ask("Destination Password: "),
    )
    return secured_access(parsed, "dest-", user=user, password=password)


COMMANDS = [
    Command(
        ("make-mirror",),
        "Makes a mirror at the destination etcd cluster",
        make_mirror,
        "[options] <destination>",
        "Ends only when one of the clusters refuses something, such as changes that were\n"
        "compacted before they were mirrored.  Says every 30 seconds how many keys it has written.",
        {
            "prefix": Flag("", "Key-value prefix to mirror"),
            "rev": Flag(0, "Specify the kv revision to start to mirror", kind="int"),
            "max-txn-ops": Flag(
                128,
                "Maximum number of operations permitted in a transaction during syncing updates.",
            ),
            "dest-prefix": Flag(
                "",
                "destination prefix to mirror a prefix to a different prefix in the destination "
                "cluster",
            ),
            "no-dest-prefix": Flag(
                False, "mirror key-values to the root of the destination cluster"
            ),
            "dest-cert": Flag(
                "",
                "Identify secure client using this TLS certificate file for the destination "
                "cluster",
            ),
            "dest-key": Flag("", "Identify secure client using this TLS key file"),
            "dest-cacert": Flag(
                "", "Verify certificates of TLS enabled secure servers using this CA bundle"
            ),
            "dest-insecure-transport": Flag(
                True, "Disable transport security for client connections"
            ),
            "dest-user": Flag(
                "",
                "Destination username[:password] for authentication (prompt if password is not "
                "supplied)",
            ),
            "dest-password": Flag(
                "",
                "Destination password for authentication (if this option is used, --user option "
                "shouldn't include password)",
            ),
        },
    )
]
