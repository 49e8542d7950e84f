"""What `serve` does before it starts the member: logs its settings, and makes the first checks.

Source: etcd server/embed/etcd.go (print), server/etcdmain/etcd.go (identifyDataDirOrDie).
"""

import os
from collections.abc import Sequence
from pathlib import Path
from platform import python_implementation, python_version

from trioetcd.actors.cluster.initial_cluster import (
    BadInitialCluster,
    check_bootstrap,
    check_initial_members,
    format_initial_cluster,
)
from trioetcd.actors.mvcc.checks import DEFAULT_QUOTA_BYTES
from trioetcd.cli.log_output import LineLog
from trioetcd.server.config.root_password import check_may_bootstrap
from trioetcd.server.config.server import ServerConfig
from trioetcd.server.config.sources import ConfigError
from trioetcd.server.errors import StartError
from trioetcd.wire.go import show_duration
from trioetcd.wire.net.dns import resolve_blocking
from trioetcd.wire.net.network import reason
from trioetcd.wire.support.log import Log, without_secrets
from trioetcd.wire.version import RELEASE


def log_command_line(config: ServerConfig, log: LineLog, arguments: Sequence[str]) -> None:
    """Log how the member was started, and warnings about that."""
    log.info("Running: ", args=["trioetcd", "serve", *without_secrets(arguments)])
    log_remarks(config, log)


def log_remarks(config: ServerConfig, log: Log) -> None:
    for remark in config.remarks:
        write = log.warning if remark.is_warning else log.info
        write(remark.message, **remark.fields)


def log_settings(config: ServerConfig, log: LineLog, is_new: bool) -> None:
    """Log the member's settings."""
    data_dir = str(config.node.data_dir)
    if is_new:
        log.info("Initialize and start etcd server", data_dir=data_dir, dir_type="empty")
    else:
        log.info("server has already been initialized", data_dir=data_dir, dir_type="member")
    log.info("configuring peer listeners", listen_peer_urls=config.listen.peer_urls)
    log.info("configuring client listeners", listen_client_urls=config.listen.client_urls)
    log.info("starting an etcd server", **_fields(config, is_new))


def _fields(config: ServerConfig, is_new: bool) -> dict[str, object]:
    """Settings by etcd's names; the initial cluster and its token only for a new member."""
    node, listen, cluster = config.node, config.listen, config.cluster
    is_first = is_new and not node.join
    return {
        "etcd_version": node.release,
        "trioetcd_version": RELEASE,
        "python_version": python_version(),
        "python_implementation": python_implementation(),
        "member_initialized": not is_new,
        "name": node.name,
        "data_dir": str(node.data_dir),
        "wal_dir": str(node.wal_dir or ""),
        "heartbeat_interval": show_duration(node.heartbeat_interval),
        "election_timeout": show_duration(node.election_timeout),
        "snapshot_count": node.retention.snapshot_count,
        "max_wals": node.retention.max_wals,
        "max_snapshots": node.retention.max_snapshots,
        "snapshot_catchup_entries": node.retention.catchup_entries,
        "initial_advertise_peer_urls": node.peer_urls,
        "listen_peer_urls": listen.peer_urls,
        "advertise_client_urls": node.client_urls,
        "listen_client_urls": listen.client_urls,
        "listen_metrics_urls": listen.metrics_urls,
        "initial_cluster": format_initial_cluster(node.initial_cluster) if is_first else "",
        "initial_cluster_state": "new" if cluster.is_new and not node.join else "existing",
        "initial_cluster_token": node.cluster_token if is_first else "",
        "quota_backend_bytes": node.quota_bytes or DEFAULT_QUOTA_BYTES,
        "max_request_bytes": node.max_request_bytes,
        "max_concurrent_streams": listen.limits.concurrent_streams,
        "pre_vote": node.pre_vote,
        "unsafe_no_fsync": not node.fsync,
        "feature_gates": ",".join(
            f"{gate}={str(value).lower()}" for gate, value in sorted(config.gates.items()) if value
        ),
    }


# -- The settings that count only for a member without data


def check_new_member(config: ServerConfig) -> None:
    """Raises ConfigError, BadInitialCluster."""
    check_may_bootstrap(config.node, os.environ)
    if not (config.node._adds_itself or config.cluster.discovery.is_enabled):
        check_initial_cluster(config)


def check_initial_cluster(config: ServerConfig) -> None:
    """Raises BadInitialCluster."""
    node = config.node
    if node.joins or config.cluster.discovery.is_enabled:
        check_initial_members(node.initial_cluster, node.name)
    else:
        check_bootstrap(node.initial_cluster, node.name, node.peer_urls, resolve_blocking)


# -- The data directory, before anything in it is opened

EXPECTED = ("member", "fixtures")  # the member's data, and certificates of --auto-tls
KEPT = ("member.etcd", "member.trioetcd")  # what `util migrate --in-place` leaves to be removed


class BadDataDir(Exception):
    """The data directory is not a directory, or cannot be read."""


REFUSALS = ConfigError, BadInitialCluster, BadDataDir, StartError


def check_data_dir(directory: Path, log: Log) -> None:
    """Warn of files that do not belong in a data directory.

    Raises:
        BadDataDir: the directory exists and cannot be listed.
    """
    for name in _names_in(directory):
        if name not in EXPECTED and not name.startswith(KEPT):
            log.warning(
                "found invalid file under data directory", filename=name, data_dir=str(directory)
            )


def _names_in(directory: Path) -> list[str]:
    """The sorted entries of a directory; none if it does not exist yet."""
    try:
        return sorted(entry.name for entry in directory.iterdir())
    except FileNotFoundError:
        return []
    except OSError as error:
        words = f"failed to list data directory: open {directory}: {reason(error)}"
        raise BadDataDir(words) from error
