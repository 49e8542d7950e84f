"""The flags of the continuous backup."""

import math

import pytest

from trioetcd import NodeSettings, StartError, open_node
from trioetcd.actors.backup.location import check_outside
from trioetcd.server.config.server import load
from trioetcd.server.config.sources import ConfigError, UsageError

DAY = 86400.0


def settings(*flags: str, **environment: str) -> NodeSettings:
    return load(flags, environment, lambda _: "backup-to: /a\nbackup-retention: 2d\n").node


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("7d", 7 * DAY), ("168h", 7 * DAY), ("1d12h", 1.5 * DAY), ("0.5d", DAY / 2), ("0", 0)],
)
def test_the_retention_takes_days_and_the_units_of_go(text, seconds):
    assert settings(f"--backup-retention={text}").backup_retention == seconds


@pytest.mark.parametrize("text", ["7", "", "d", "-1h", "7 days", "1w", "1h2d"])
def test_another_retention_is_refused_with_examples(text):
    with pytest.raises(UsageError, match="such as 7d or 168h"):
        settings(f"--backup-retention={text}")


def test_the_environment_and_the_file_set_them_too():
    assert (settings().backup_to, settings().backup_retention) == (None, 7 * DAY)
    assert settings(ETCD_BACKUP_TO="s3://b/p").backup_to == "s3://b/p"
    assert settings("--config-file=f").backup_retention == 2 * DAY


def test_a_number_in_the_file_is_read_like_the_flag():
    def retention(text):
        return load(["--config-file=f"], {}, lambda _: f"backup-retention: {text}").node

    assert retention("0").backup_retention == 0
    with pytest.raises(ConfigError, match="such as 7d or 168h"):
        retention("7")


@pytest.mark.parametrize("retention", ["7d", -1, math.nan])
async def test_a_member_does_not_start_with_a_retention_that_is_no_seconds(tmp_path, retention):
    with pytest.raises(StartError, match="backup_retention must be a number of seconds"):
        async with open_node(NodeSettings(backup_to=tmp_path, backup_retention=retention)):
            pass


def test_a_url_with_a_secret_is_refused_before_anything_is_logged():
    with pytest.raises(ConfigError, match="takes no credentials") as caught:
        settings("--backup-to=s3://key:hunter2@bucket")
    assert "hunter2" not in str(caught.value)


def test_a_key_without_a_destination_gets_a_warning():
    remarks = load(["--backup-key-file=k"], {}, str).remarks
    assert "without --backup-to" in str(remarks)


async def test_a_member_does_not_start_without_its_key(tmp_path):
    chosen = NodeSettings(backup_to=tmp_path, backup_key_file=tmp_path / "key")
    with pytest.raises(StartError, match=r"key file .*key: no such file"):
        async with open_node(chosen):
            pass


@pytest.mark.parametrize("inside", ["data", "data/member/archive", "wal/archive", "link/archive"])
async def test_a_member_does_not_back_up_into_its_own_directories(tmp_path, inside):
    (tmp_path / "link").symlink_to("data")
    own = {"data_dir": tmp_path / "data", "wal_dir": tmp_path / "wal"}
    with pytest.raises(StartError, match="would be lost with the member's data"):
        async with open_node(NodeSettings(backup_to=tmp_path / inside, **own)):
            pass
    check_outside(str(tmp_path / "data-backup"), tmp_path / "data")
