"""Creates a setup directory, and changes its machines and their folders.

Each command first writes all files into a temporary folder, and then renames them into place.
After an error or a signal, the directory is as it was.  Earlier files are set aside, not deleted.
"""

import datetime
import os
import secrets
import shutil
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.text_lines import read_configuration
from trioetcd.cli.util.certificates import KeyPair, UnusableCertificate, inspect
from trioetcd.cli.util.cluster import contents, settings
from trioetcd.cli.util.cluster.contents import DESCRIPTION, MACHINES, SET_ASIDE, Cluster, Files
from trioetcd.cli.util.cluster.machines import Machine, check_name, check_together, parse_machines
from trioetcd.cli.util.cluster.settings import CLIENT_CERTS, PEER_CERTS, ROOT_PASSWORD
from trioetcd.cli.util.cluster.update import NEW_AUTHORITIES, Update, plan_update
from trioetcd.wire.support.durable_files import (
    PRIVATE,
    make_directory,
    replace_file,
    sync_directory,
    write_files,
)
from trioetcd.wire.support.portability import os_files
from trioetcd.wire.support.text import decode_text

PASSWORD_BYTES = 24
TOKEN_BYTES = 4  # gives a cluster an id of its own, even at the addresses of an earlier one
PUBLIC = 0o644


def create(directory: Path, machines: Sequence[Machine], shared_settings: str) -> None:
    """Write a new setup directory, whose name is the cluster's.  Raises CommandFailed, OSError."""
    name, now = directory.name, datetime.datetime.now(datetime.UTC)
    if os.path.lexists(directory):
        raise CommandFailed(
            f"{directory} already exists: choose another name, or run `trioetcd util cluster add` "
            "in a setup directory"
        )
    password = f"{secrets.token_hex(PASSWORD_BYTES)}\n".encode()
    cluster = Cluster(
        name, machines, contents.new_authorities(name, now), password, shared_settings
    )
    start = settings.founding(machines, f"{name}-{secrets.token_hex(TOKEN_BYTES)}")
    files = contents.administrator_files(cluster, now)
    files |= contents.machine_lists(name, machines, directory)
    for machine in machines:
        files |= contents.machine_files(cluster, machine, start, now)
    inside = {f"{name}/{path}": data for path, data in files.items()}
    with _staged(directory.parent, inside) as staged, ExitStack() as undo:
        _move(staged / name, directory, undo)
        undo.pop_all()


def add(directory: Path, added: Sequence[Machine], *, replaces: bool) -> tuple[Cluster, Path]:
    """Write the folders of further machines, or with `replaces`, of machines with existing names.

    Returns the cluster as it was before, and the folder with the earlier versions of all files.
    Raises CommandFailed, OSError.
    """
    with _locked(directory):
        before, now = _read_cluster(directory), datetime.datetime.now(datetime.UTC)
        known = {one.name: one for one in before.machines}
        cluster = replace(before, machines=[*(known | {one.name: one for one in added}).values()])
        check_together(cluster.machines)
        files: Files = {}
        for machine in added:
            _check_intent(machine, known.get(machine.name), replaces=replaces)
            _check_no_client(directory, machine.name)
            start = settings.joining(machine, cluster.machines, replaces=replaces)
            try:
                files |= contents.machine_files(cluster, machine, start, now)
            except UnusableCertificate as error:
                raise CommandFailed(f"cannot issue certificates with the CAs: {error}") from error
        files |= contents.machine_lists(cluster.name, cluster.machines, directory)
        aside = _exchange(directory, files, [f"{MACHINES}/{one.name}" for one in added])
    return before, aside


def update(directory: Path) -> Update:
    """Bring all folders up to date.  Raises CommandFailed, OSError."""
    with _locked(directory):
        cluster = _read_cluster(directory)
        folders = {one.name: directory / MACHINES / one.name for one in cluster.machines}
        paths = {name: folder / contents.SETTINGS for name, folder in folders.items()}
        texts = {name: text_of(path) for name, path in paths.items() if path.exists()}
        certs = (directory / name for name in (*cluster.authorities, NEW_AUTHORITIES))
        present = {
            path.relative_to(directory).as_posix(): path.read_bytes()
            for folder in (*certs, *folders.values())
            for path in sorted(folder.rglob("*"))
            if path.is_file()
        }
        planned = plan_update(cluster, present, texts, datetime.datetime.now(datetime.UTC))
        if planned.changes:
            _exchange(directory, planned.files, planned.obsolete)
    return planned


def remove(directory: Path, name: str) -> tuple[Machine, Path]:
    """Take a machine out of the lists; return it, and the folder in which its files are set aside.

    Raises CommandFailed, OSError.
    """
    with _locked(directory):
        cluster, machines = _read_description(directory)
        known = {one.name: one for one in machines}
        if name not in known:
            raise CommandFailed(
                f"the cluster has no machine named {name!r}; its machines are {', '.join(known)}"
            )
        removed = known.pop(name)
        if not known:
            raise CommandFailed(f"{name} is the cluster's only machine: add another one first")
        pairs = (*contents.pair_paths(CLIENT_CERTS, name), *contents.pair_paths(PEER_CERTS, name))
        lists = contents.machine_lists(cluster, [*known.values()], directory)
        return removed, _exchange(directory, lists, [f"{MACHINES}/{name}", *pairs])


def text_of(path: Path) -> str:
    """A text file as an editor has saved it.  Raises CommandFailed, OSError."""
    try:
        return decode_text(read_configuration(str(path))).text.replace("\r\n", "\n")
    except UnicodeError:
        raise CommandFailed(f"{path} is not text; save it as UTF-8") from None


def _read_description(directory: Path) -> tuple[str, list[Machine]]:
    try:
        name, *words = text_of(directory / DESCRIPTION).split() or [""]
        check_name(name, "the cluster")
        machines = parse_machines(words)
    except CommandFailed as error:
        raise CommandFailed(f"{directory / DESCRIPTION}: {error.text}") from error
    return name, machines


def _read_cluster(directory: Path) -> Cluster:
    def authority(folder: Path) -> KeyPair:
        return KeyPair((folder / "ca.pem").read_bytes(), (folder / "ca-key.pem").read_bytes())

    name, machines = _read_description(directory)
    shared = text_of(directory / contents.SHARED_SETTINGS)
    settings.parse_settings(shared, contents.SHARED_SETTINGS)
    authorities = {folder: authority(directory / folder) for folder in (CLIENT_CERTS, PEER_CERTS)}
    return Cluster(name, machines, authorities, (directory / ROOT_PASSWORD).read_bytes(), shared)


def _check_intent(machine: Machine, namesake: Machine | None, *, replaces: bool) -> None:
    """A mistyped name must neither remove a member nor add a voter."""
    if namesake and not replaces:
        raise CommandFailed(
            f"the cluster already has {namesake}: choose another name for a further member, or "
            "add --replace if the new machine is to take that member's place"
        )
    if replaces and not namesake:
        raise CommandFailed(
            f"the cluster has no machine named {machine.name}: give a name from {DESCRIPTION}, or "
            "leave out --replace for a further member"
        )


def _check_no_client(directory: Path, name: str) -> None:
    """The member's certificate would displace the client's, and act as the same user."""
    path = directory / CLIENT_CERTS / f"{name}.pem"
    try:
        is_client = path.exists() and "server" not in inspect(path.read_bytes()).usages
    except UnusableCertificate as error:
        raise CommandFailed(f"{path}: {error}") from error
    if is_client:
        raise CommandFailed(f"{path} is the certificate of a client: choose another name")


@contextmanager
def _locked(directory: Path) -> Iterator[None]:
    """Two commands at once would each leave the other's machines out of the lists."""
    if not (directory / DESCRIPTION).exists():
        raise CommandFailed(
            f"there is no {DESCRIPTION} here: run this command in the setup directory that "
            "`trioetcd util cluster init` has written"
        )
    with ExitStack() as stack:
        try:
            descriptor = os_files.open_directory(directory)
            stack.callback(_unlock, descriptor)
            os_files.lock_file(descriptor)
        except BlockingIOError:
            raise CommandFailed("another `cluster` command is running in this directory") from None
        except PermissionError:  # Windows opens no directories
            pass
        yield


def _unlock(descriptor: int) -> None:
    with suppress(OSError):  # nothing was written through it, and the command's work is done
        os.close(descriptor)


def _free_name(parent: Path, name: str) -> Path:
    path, number = parent / name, 1
    while os.path.lexists(path):
        number += 1
        path = parent / f"{name}.{number}"
    return path


def _exchange(directory: Path, files: Files, obsolete: Iterable[str]) -> Path:
    """Set obsolete files and folders aside, and then put new files in place, in order.

    Returns the folder that has them, and the predecessors of the new files.
    """
    now = datetime.datetime.now(datetime.UTC)
    aside = _free_name(directory / SET_ASIDE, f"{now:%Y-%m-%d-%H%M%S}")
    with _staged(directory, files) as staged, ExitStack() as undo:
        for entry in (*obsolete, *files):
            if os.path.lexists(directory / entry):
                _move(directory / entry, aside / entry, undo)
            if entry in files:
                _move(staged / entry, directory / entry, undo)
        undo.pop_all()
    return aside


@contextmanager
def _staged(parent: Path, files: Files) -> Iterator[Path]:
    """A temporary folder with these files, which only this user can enter."""
    staged = Path(tempfile.mkdtemp(prefix=".unfinished-", dir=parent))
    try:
        for path, data in files.items():
            file, mode = staged / path, PRIVATE if contents.is_secret(path) else PUBLIC
            write_files(file.parent, [(file.name, data, mode)])
        yield staged
    finally:
        shutil.rmtree(staged, ignore_errors=True)


def _move(source: Path, target: Path, undo: ExitStack) -> None:
    for folder in reversed(target.parents):
        if not folder.exists():
            make_directory(folder)
            undo.callback(folder.rmdir)
    replace_file(source, target)
    undo.callback(replace_file, target, source)
    sync_directory(target.parent)
