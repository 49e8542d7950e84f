"""certs init, node, client, renew, show, check: a private CA and its certificates."""

import datetime
import json
import os
import shlex
from pathlib import Path

from trioetcd.cli.errors import CommandFailed, Exit
from trioetcd.cli.formatting import Table, unsupported_format
from trioetcd.cli.pflag import Flag
from trioetcd.cli.util.certificate_files import Inspection
from trioetcd.cli.util.certificates import (
    CA,
    CA_DAYS,
    DAYS,
    WARN_DAYS,
    CertificateSummary,
    KeyPair,
    UnusableCertificate,
    authority,
    inspect,
    is_issued_by,
    issue,
    new_key,
    renewed,
)
from trioetcd.cli.util.command import Command, Invocation
from trioetcd.wire.net.network import reason
from trioetcd.wire.support.durable_files import write_files
from trioetcd.wire.tls.errors import TLSError
from trioetcd.wire.tls.files import read_file

DIRECTORY = "certs"
_DIR = {"dir": Flag(DIRECTORY, "The directory of the certificates", may_be_empty=False)}
_DAYS = {"days": Flag(DAYS, "Days of validity, from now")}
_ALGORITHM = {"key": Flag("ecdsa", "The kind of key: ecdsa (P-256) or rsa (3072 bits)")}
_FORCE = {"force": Flag(False, "Overwrite existing files")}


def init(invocation: Invocation) -> None:
    invocation.no_arguments("certs init takes no arguments")
    name, days = invocation.parsed.text("name"), _days(invocation)
    try:
        pair = authority(name, _algorithm(invocation), days, _now())
    except UnusableCertificate as error:
        raise CommandFailed(str(error)) from error
    _write(invocation, CA, pair, overwrite=invocation.parsed.is_on("force"))


def node(invocation: Invocation) -> None:
    """Make a member's certificate; `--hosts` are what clients and other members connect to."""
    name = _only_name(invocation, "certs node requires the member's name")
    hosts = invocation.parsed.values["hosts"]
    assert isinstance(hosts, tuple)
    if not hosts:
        raise CommandFailed(
            "a member needs --hosts: the hostnames and IP addresses that clients and peers "
            "connect to"
        )
    _issue(invocation, name, hosts, server=True)


def client(invocation: Invocation) -> None:
    name = _only_name(invocation, "certs client requires the user's name")
    has_common_name = not invocation.parsed.is_on("no-common-name")
    _issue(invocation, name, (), server=False, has_common_name=has_common_name)


def _only_name(invocation: Invocation, misuse: str) -> str:
    """Raises CommandFailed."""
    if len(invocation.arguments) > 1:
        names = shlex.join(invocation.arguments)
        raise CommandFailed(f"a certificate has only one name, but several were given: {names}")
    return invocation.only_argument(misuse)


def _issue(
    invocation: Invocation,
    name: str,
    hosts: tuple[str, ...],
    *,
    server: bool,
    has_common_name: bool = True,
) -> None:
    if name == CA or "/" in name or not name:
        raise CommandFailed(
            f"invalid certificate name {name!r}: it must not be empty, contain a slash, or be the "
            "CA's name"
        )
    key, days = new_key(_algorithm(invocation)), _days(invocation)
    try:
        pair = issue(
            _read(invocation, CA),
            name,
            hosts,
            server=server,
            key=key,
            days=days,
            now=_now(),
            has_common_name=has_common_name,
        )
    except UnusableCertificate as error:
        raise CommandFailed(str(error)) from error
    _write(invocation, name, pair, overwrite=invocation.parsed.is_on("force"))


def renew(invocation: Invocation) -> None:
    """Renew certificates: all of them, or none if one cannot be renewed."""
    if not invocation.arguments:
        raise CommandFailed("certs renew requires the names of certificates", Exit.BAD_ARGUMENTS)
    again, days = invocation.parsed.is_on("rekey"), _days(invocation)
    ca, pairs = _read(invocation, CA), {}
    for name in invocation.arguments:
        try:
            old = _read(invocation, name)
            pairs[name] = renewed(ca, old, new_key_too=again, days=days, now=_now())
        except UnusableCertificate as error:
            raise CommandFailed(f"{name}: {error}") from error
    for name, pair in pairs.items():
        _write(invocation, name, pair, overwrite=True)


def show(invocation: Invocation) -> None:
    rows, now = _all(invocation), _now()
    if unknown := set(invocation.arguments) - {name for name, _ in rows}:
        raise CommandFailed(
            f"{invocation.parsed.text('dir')} has no certificate named {min(unknown)!r}"
        )
    rows = [row for row in rows if not invocation.arguments or row[0] in invocation.arguments]
    match invocation.format:
        case "json":
            invocation.print(
                json.dumps([_json(name, shown, now) for name, shown in rows], indent=1)
            )
            invocation.print("\n")
        case "simple" | "table":
            columns = ("name", "subject", "issuer", "use", "hosts", "ends", "days left")
            table = Table(columns, [_row(name, shown, now) for name, shown in rows])
            invocation.print(table.draw())
        case style:
            raise unsupported_format(style)


def check(invocation: Invocation) -> None:
    """Print what is wrong with certificates; the exit status is 1 if anything is."""
    if invocation.arguments:
        _check_files(invocation)
        return
    days, now, directory = invocation.parsed.number("days"), _now(), invocation.parsed.text("dir")
    there = "" if directory == DIRECTORY else f" --dir {shlex.quote(directory)}"
    ca = _read_file(invocation, f"{CA}.pem")
    wrong = []
    for name, shown in _all(invocation):
        if shown.weakness:
            remedy = (
                "make a new CA"
                if shown.is_ca
                else f"trioetcd util certs renew {name} --rekey{there}"
            )
            wrong.append(f"{name} {shown.weakness}: {remedy}")
        elif shown.deprecation:
            invocation.print(f"warning: {name}: {shown.deprecation}\n")
        left = shown.days_left(now)
        if left < days:
            when = f"expired {-left} days ago" if left < 0 else f"expires in {left} days"
            remedy = "make a new CA" if shown.is_ca else f"trioetcd util certs renew {name}{there}"
            wrong.append(f"{name} {when}: {remedy}")
        if not is_issued_by(_read_file(invocation, f"{name}.pem"), ca):
            wrong.append(f"{name} was not issued by this CA")
    if wrong:
        raise CommandFailed("\n       ".join(wrong))
    invocation.print(f"all are good for {days} days or more\n")


def _check_files(invocation: Invocation) -> None:
    """Check the named files, whichever program made them."""
    contents = {name: _read_path(Path(name)) for name in invocation.arguments}
    inspection = Inspection(contents, _now(), invocation.parsed.number("days"))
    for line in inspection.good:
        invocation.print(f"{line}\n")
    for line in inspection.warnings:
        invocation.print(f"warning: {line}\n")
    if inspection.wrong:
        raise CommandFailed("\n       ".join(inspection.wrong))


def _all(invocation: Invocation) -> list[tuple[str, CertificateSummary]]:
    """The directory's certificates by name, the CA first.  Raises CommandFailed."""
    directory = invocation.parsed.text("dir")
    try:
        files = sorted(os.listdir(directory))
    except OSError as error:
        raise CommandFailed(f"open {directory}: {reason(error)}") from error
    names = [
        name.removesuffix(".pem")
        for name in files
        if name.endswith(".pem") and not name.endswith("-key.pem")
    ]
    found = []
    for name in sorted(names, key=lambda one: (one != CA, one)):
        try:
            found.append((name, inspect(_read_file(invocation, f"{name}.pem"))))
        except UnusableCertificate as error:
            raise CommandFailed(f"{directory}/{name}.pem: {error}") from error
    return found


def _row(name: str, shown: CertificateSummary, now: datetime.datetime) -> tuple[str, ...]:
    use = "CA" if shown.is_ca else ", ".join(shown.usages)
    ends = shown.ends.strftime("%Y-%m-%d %H:%M")
    hosts = ", ".join(shown.hosts)
    return (name, shown.subject, shown.issuer, use, hosts, ends, str(shown.days_left(now)))


def _json(name: str, shown: CertificateSummary, now: datetime.datetime) -> dict[str, object]:
    return {
        "name": name,
        "subject": shown.subject,
        "issuer": shown.issuer,
        "ca": shown.is_ca,
        "usages": shown.usages,
        "hosts": shown.hosts,
        "begins": shown.begins.isoformat(),
        "ends": shown.ends.isoformat(),
        "daysLeft": shown.days_left(now),
        "serial": f"{shown.serial:x}",
    }


# Files


def _algorithm(invocation: Invocation) -> str:
    chosen = invocation.parsed.text("key")
    if chosen not in ("ecdsa", "rsa"):
        raise CommandFailed(f"--key must be ecdsa or rsa, not {chosen!r}")
    return chosen


def _days(invocation: Invocation) -> int:
    days = invocation.parsed.number("days")
    if not days:
        raise CommandFailed("--days must be more than 0")
    return days


def _now() -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC)


def _read(invocation: Invocation, name: str) -> KeyPair:
    return KeyPair(_read_file(invocation, f"{name}.pem"), _read_file(invocation, f"{name}-key.pem"))


def _read_file(invocation: Invocation, name: str) -> bytes:
    return _read_path(Path(invocation.parsed.text("dir"), name))


def _read_path(path: Path) -> bytes:
    """Raises CommandFailed."""
    try:
        return read_file(str(path)).data
    except TLSError as error:
        raise CommandFailed(str(error)) from error


def _write(invocation: Invocation, name: str, pair: KeyPair, *, overwrite: bool) -> None:
    """Write files atomically.

    Keys are readable by their owner only, or by those who could read the file that is replaced.
    """
    directory = Path(invocation.parsed.text("dir"))
    files = ((f"{name}-key.pem", pair.key, 0o600), (f"{name}.pem", pair.certificate, 0o644))
    try:
        for file, _, _ in files:
            if (directory / file).exists() and not overwrite:
                raise CommandFailed(f"{directory / file} already exists (--force overwrites it)")
        write_files(directory, files)
    except OSError as error:
        raise CommandFailed(f"open {error.filename or directory}: {reason(error)}") from error
    invocation.print(
        f"{directory / f'{name}.pem'} and {directory / f'{name}-key.pem'} are written\n"
    )


COMMANDS = [
    Command(
        ("certs", "init"),
        "Creates a certificate authority (CA)",
        init,
        "",
        flags={
            **_DIR,
            **_ALGORITHM,
            **_FORCE,
            "name": Flag("trioetcd CA", "The CA's common name"),
            "days": Flag(CA_DAYS, "Days of validity, from now"),
        },
    ),
    Command(
        ("certs", "node"),
        "Creates a member's certificate, for both client and peer connections",
        node,
        "<name> --hosts {names and addresses}",
        flags={
            **_DIR,
            **_ALGORITHM,
            **_DAYS,
            **_FORCE,
            "hosts": Flag((), "Host names and IP addresses of the member"),
        },
    ),
    Command(
        ("certs", "client"),
        "Creates a client certificate, whose common name is the user name",
        client,
        "<user>",
        flags={
            **_DIR,
            **_ALGORITHM,
            **_DAYS,
            **_FORCE,
            "no-common-name": Flag(
                False, "Name no user: for clients of the JSON API, which log in with a password"
            ),
        },
    ),
    Command(
        ("certs", "renew"),
        "Renews certificates, with the same names and hosts",
        renew,
        "<name> ...",
        flags={**_DIR, **_DAYS, "rekey": Flag(False, "Also generate a new private key")},
    ),
    Command(
        ("certs", "show"), "Shows the certificates of a directory", show, "[name ...]", flags=_DIR
    ),
    Command(
        ("certs", "check"),
        "Shows what certificates are valid for, and reports those that expire soon or are "
        "from another CA",
        check,
        "[file ...]",
        flags={
            **_DIR,
            "days": Flag(WARN_DAYS, "Report certificates that expire within this many days"),
        },
    ),
]
