"""The entry point of the container image: runs a member as an ordinary user, or another command.

Compose files that were written for etcd assume root: their volumes and keys often belong to root.
So the container starts as root, gives the data directory to an ordinary user, and becomes that
user.  If the member needs something that only root can use, it stays root and logs the reason.

The entry point also finds the data of earlier containers, and keeps a container without arguments
from being open to the network.
"""

# ruff: noqa: E402 - the container may be stopped during the imports
from trioetcd.wire.support.process_one import exit_on_signals, hold_signals

exit_on_signals()

import os
import re
import stat
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import fields, is_dataclass
from pathlib import Path
from typing import NamedTuple

from trioetcd.actors.backup.location import parse_location
from trioetcd.cli.log_output import LineLog
from trioetcd.cli.serve.startup import EXPECTED, KEPT
from trioetcd.cli.text_lines import read_configuration
from trioetcd.server.config.log import STREAMS
from trioetcd.server.config.root_password import ALLOW_OPEN
from trioetcd.server.config.server import ServerConfig, load
from trioetcd.server.config.sources import (
    ConfigError,
    Given,
    HelpAsked,
    UsageError,
    VersionAsked,
    read_command_line,
)

IMAGE_USER = 10001  # the id of the user etcd and of its group, as in the Containerfile
FIRST_UNPRIVILEGED_PORT = 1024
FATAL, NOT_FOUND = 1, 127  # exit statuses, as of `serve` and of a shell
IMAGE_DATA_DIR = "data"  # in the working directory, like etcd's NAME.etcd
BITNAMI_VOLUME = Path("/bitnami/etcd")  # Bitnami's image keeps its data in the folder `data` there
CLIENT_URLS = {
    "ETCD_LISTEN_CLIENT_URLS": "http://0.0.0.0:2379",
    "ETCD_ADVERTISE_CLIENT_URLS": "http://localhost:2379",
}


class User(NamedTuple):
    uid: int
    gid: int


class NeedsRoot(Exception):
    """The member would not work as an ordinary user; the text gives the reason."""


def main(arguments: list[str]) -> int:
    """Replace this process with the command.  Flags without a command are flags of `etcd`."""
    command = arguments if arguments and not arguments[0].startswith("-") else ["etcd", *arguments]
    has_defaults = not (arguments or os.environ.get("ETCD_CONFIG_FILE"))
    if has_defaults and not any(map(os.environ.get, CLIENT_URLS)):
        os.environ.update(CLIENT_URLS)
    config = member_config(command)
    if config is not None and not config.names_data_dir:
        try:
            config = with_data_dir(config, command, has_defaults=has_defaults)
        except ConfigError as error:
            LineLog([sys.stderr]).fatal("failed to start etcd", error=str(error))
            return FATAL
    if config is not None and not arguments and config.listen.is_open_to_network:
        os.environ[ALLOW_OPEN] = os.environ.get(ALLOW_OPEN) or "no"
    # `--check` changes nothing, so it gets no directory, and stays root.
    if config is not None and os.geteuid() == 0 and not given_flags(command).get("check"):
        try:
            user = prepare(config, command)
        except (NeedsRoot, OSError) as error:
            LineLog([sys.stderr]).warning("the member runs as root", reason=str(error))
        else:
            os.setgroups([group for group in os.getgroups() if group != 0])
            os.setgid(user.gid)
            os.setuid(user.uid)
    if member_flags(command) is not None:  # other programs would never unblock the signals
        hold_signals()
    try:
        os.execvp(command[0], command)
    except OSError as error:
        sys.stderr.write(f"Error: cannot run {command[0]}: {error.strerror}\n")
        return NOT_FOUND


def with_data_dir(
    config: ServerConfig, command: Sequence[str], *, has_defaults: bool
) -> ServerConfig:
    """Choose between the image's default directory and etcd's, for a member that names none.

    The default depends on the arguments, which may have changed since the data were written.

    Raises:
        ConfigError: both have data, or neither but a third, or the member cannot be told which, or
            the data belong in a volume for Bitnami's image.
    """
    ours, etcds = (Path(path or "").absolute() for path in (IMAGE_DATA_DIR, config.node.data_dir))
    remedy = "name the right one with --data-dir, ETCD_DATA_DIR, or data-dir in the config file"
    if has_data(ours) and has_data(etcds):
        raise ConfigError(f"both directories {ours} and {etcds} have a member's data: {remedy}")
    if has_data(etcds):
        return config
    uses_ours = has_defaults or os.path.lexists(ours / "member")
    if not has_data(ours):
        # An earlier container may have had a --name.
        if uses_ours and (named := next(filter(has_data, ours.parent.glob("*.etcd")), None)):
            raise ConfigError(f"the data are in the directory {named}, and not in {ours}: {remedy}")
        refuse_bitnamis_volume()
    if not uses_ours:
        return config
    os.environ["ETCD_DATA_DIR"] = str(ours)
    changed = member_config(command)
    if changed is None or not changed.names_data_dir:  # a configuration file overrides variables
        raise ConfigError(f"the data are in the directory {ours}, and not in {etcds}: {remedy}")
    return changed


def refuse_bitnamis_volume() -> None:
    """Raise ConfigError if there is a volume for Bitnami's image, which new data would miss.

    Data in the container's own directory would be lost when the container is created again.
    """
    # This image has neither directory, so an empty one shows a volume too.
    if os.path.isdir(BITNAMI_VOLUME) or os.path.ismount(BITNAMI_VOLUME.parent):
        raise ConfigError(
            f"{BITNAMI_VOLUME} belongs to a volume, but the member would begin without data "
            f"outside it: set ETCD_DATA_DIR={BITNAMI_VOLUME}/data, or data-dir in the config file "
            "if there is one; to keep the data elsewhere, name that directory instead"
        )


def has_data(data_dir: Path) -> bool:
    """Whether the directory has any file of a member, or cannot be searched for one."""
    errors: list[OSError] = []
    has_file = any(files for _, _, files in os.walk(data_dir / "member", onerror=errors.append))
    return has_file or not all(isinstance(error, FileNotFoundError) for error in errors)


def member_flags(command: Sequence[str]) -> Sequence[str] | None:
    """The flags of a command that starts a member; None for any other command."""
    match [os.path.basename(command[0]), *command[1:]]:
        case ["etcd", *flags] | ["trioetcd", "serve", *flags]:
            return flags
    return None


def given_flags(command: Sequence[str]) -> Given:
    return read_command_line(member_flags(command) or ())


def member_config(command: Sequence[str]) -> ServerConfig | None:
    """The configuration of the member that the command starts, if it starts one."""
    flags = member_flags(command)
    try:
        return None if flags is None else load(flags, os.environ, read_configuration)
    except UsageError, ConfigError, HelpAsked, VersionAsked:
        return None  # the command itself prints the response


def prepare(config: ServerConfig, command: Sequence[str]) -> User:
    """Give the member's directories to an ordinary user, and return that user.

    Raises NeedsRoot, or OSError if the container may not change owners or users.
    """
    directories = [path.resolve() for path in (config.node.data_dir, config.node.wal_dir) if path]
    user = user_for(directories[0])
    check_listeners(config)
    check_access(user, os.R_OK, inputs(config, command))
    check_access(user, os.W_OK, outputs(config, directories))
    data_dir, *wal_dirs = directories
    # A new log is created next to --wal-dir, and then renamed.
    logs = [path for wal in wal_dirs for path in (wal, wal.with_name(f"{wal.name}.tmp"))]
    directories = list(dict.fromkeys([*(wal.parent for wal in wal_dirs), data_dir]))
    for directory in directories:
        hand_over(directory, user, lambda path: is_member_data(path) or path in (data_dir, *logs))
    # A directory above them may be closed, and a symbolic link may lead to another disk.
    inner = [path for path in data_dir.glob("member/*") if path.is_dir()]
    check_access(user, os.R_OK | os.W_OK | os.X_OK, directories + inner)
    return user


def user_for(data_dir: Path) -> User:
    """The directory's owner, so that a mounted directory keeps its owner; for root, the image's."""
    found = nearest_existing(data_dir).stat()
    if found.st_uid == 0:
        return User(IMAGE_USER, IMAGE_USER)
    return User(found.st_uid, found.st_gid or IMAGE_USER)


def check_listeners(config: ServerConfig) -> None:
    """Raises NeedsRoot for a privileged port, and for a Unix socket, whose clients expect root."""
    listen = config.listen
    urls = (*listen.client_urls, *listen.client_http_urls, *listen.peer_urls, *listen.metrics_urls)
    for url in urls:
        port = url.rpartition(":")[2]
        if url.startswith("unix") or (port.isdecimal() and 0 < int(port) < FIRST_UNPRIVILEGED_PORT):
            raise NeedsRoot(f"it listens at {url}")


def inputs(config: ServerConfig, command: Sequence[str]) -> list[Path]:
    """The existing files that the settings name, such as keys."""
    config_file = given_flags(command).get("config-file")
    names = [config_file or os.environ.get("ETCD_CONFIG_FILE", ""), *texts_in(config)]
    if config.node.backup_to and parse_location(config.node.backup_to).bucket:
        names += [value for name, value in os.environ.items() if name.startswith("AWS_")]
        names += [os.path.expanduser(f"~/.aws/{name}") for name in ("config", "credentials")]
    names += [part for name in names for part in re.split("[,=]", name)]  # as in --auth-token
    return [Path(name) for name in names if os.path.isfile(name)]


def texts_in(value: object) -> Iterator[str]:
    """All strings and paths in nested settings."""
    if isinstance(value, str | Path):
        yield str(value)
    elif isinstance(value, tuple | list):
        for item in value:
            yield from texts_in(item)
    elif is_dataclass(value):
        for field in fields(value):
            yield from texts_in(getattr(value, field.name))


def outputs(config: ServerConfig, own: Sequence[Path]) -> list[Path]:
    """What must be writable apart from the member's directories: logs and the backup archive."""
    names = [name for name in config.log.outputs if name not in STREAMS]
    names += texts_in(config.node.audit_log)
    if config.node.backup_to and not (archive := parse_location(config.node.backup_to)).bucket:
        names.append(archive.path)
    found = []
    for path in (Path(name).resolve() for name in names):
        if path.exists():  # a log is rotated in its directory, and an archive has folders
            found += [path, *(path.iterdir() if path.is_dir() else [path.parent])]
        elif path.parent not in own:
            found.append(nearest_existing(path))
    return [path for path in found if path not in own and path.name != "lost+found"]


def nearest_existing(path: Path) -> Path:
    return next(one for one in (path, *path.parents) if one.exists())


def check_access(user: User, mode: int, paths: Sequence[Path]) -> None:
    """Raises NeedsRoot unless the user has this access to all paths."""
    with acting_as(user):
        denied = [path for path in paths if not os.access(path, mode, effective_ids=True)]
    if denied:
        verb = "write to" if mode & os.W_OK else "read"
        raise NeedsRoot(f"user {user.uid} may not {verb} {denied[0]}")


@contextmanager
def acting_as(user: User) -> Iterator[None]:
    """Have the user's permissions within the block.  Raises NeedsRoot if that is not allowed."""
    with ExitStack() as restore:
        try:
            groups, gid = os.getgroups(), os.getegid()
            os.setgroups([group for group in groups if group != 0])
            restore.callback(os.setgroups, groups)
            os.setegid(user.gid)
            restore.callback(os.setegid, gid)
            os.seteuid(user.uid)
            restore.callback(os.seteuid, 0)
        except OSError as error:
            raise NeedsRoot(f"the container may not change its user: {error.strerror}") from error
        yield


def hand_over(directory: Path, user: User, is_own: Callable[[Path], bool]) -> None:
    """Create the directory, and make the user the owner of the member's files in it.

    Files of other programs keep their owner.  Raises NeedsRoot if they are in a directory of root.
    """
    directory.parent.mkdir(parents=True, exist_ok=True)
    directory.mkdir(0o700, exist_ok=True)
    entries = [path for path in directory.iterdir() if path.name != "lost+found"]
    own = [path for path in entries if is_own(path)]
    found = directory.stat()
    if found.st_uid != user.uid and not found.st_mode & stat.S_IWOTH:
        if own != entries:
            raise NeedsRoot(f"{directory} also contains files that are not the member's")
        os.chown(directory, *user)
    for path in own:
        give(str(path), user)
        if path.is_dir() and not path.is_symlink():
            for _, folders, files, parent in os.fwalk(path):
                for name in folders + files:
                    give(name, user, parent)


def is_member_data(path: Path) -> bool:
    return path.name in EXPECTED or path.name.startswith(KEPT)


def give(name: str, user: User, parent: int | None = None) -> None:
    """Change a file's owner, without following a symbolic link."""
    if os.lstat(name, dir_fd=parent).st_uid != user.uid:
        os.chown(name, *user, dir_fd=parent, follow_symlinks=False)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
