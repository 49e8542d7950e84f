"""The operators' pages: their commands are run on three machines, and their messages exist."""

import ast
import os
import re
import shutil
import subprocess
import sys
from functools import cache
from itertools import zip_longest
from pathlib import Path

import pytest

from tests.architecture.source import PACKAGES, ROOT, nodes_of, sources
from tests.docs.machines import OUTER, blocks
from tests.docs.year import COPY, INSTALL, PAGES, PROCEDURES, UPDATE, year
from tests.polling import assert_in_time
from tests.prerequisites import missing, require_program
from trioetcd.wire import errors

OPERATE = ROOT / "docs" / "operate"
UNITS = ROOT / "deploy" / "systemd"
DEFAULTS = "../../tests/docs/pages/default_members.md"
BY_HAND = "../reference/setup.md#Set up a cluster by hand"
ONE_CA = tuple(
    f"{BY_HAND}#{part}" for part in ("The service", "Certificates", "Settings", "The profile")
)
# Played one after the other on the same machines, which `install.md` has set up.
SESSIONS = {
    "backup": (
        *INSTALL,
        f"{PAGES}/kubernetes_object.md",
        "../ctl.md",
        "capacity.md#Find the heavy client",
        "monitoring.md#Clients",
        "security.md#Add users",
        "security.md#With curl",
        f"{PAGES}/without_backup.md",
        UPDATE,
        "backup.md#Back up continuously",
        f"{PAGES}/new_machines.md#All",
        "backup.md#Rebuild on new machines#",
        COPY,
        "backup.md#Rebuild on new machines#Install the folders",
        "backup.md#Restore a cluster",
        "backup.md#Look at the past",
        "backup.md#Save a snapshot",
        "backup.md#Read one key of a snapshot",
        "backup.md#A snapshot every hour",
        "security.md#Change the root password",
        UPDATE,
        "backup.md#Restore a snapshot",
        "../reference/setup.md#Move a data directory",
    ),
    "one_ca": (
        *ONE_CA,
        "security.md#Enable authentication",
        "security.md#Add users",
        "backup.md#Save a snapshot",
        "backup.md#A snapshot every hour",
        f"{BY_HAND}#Further members",
        "security.md#Replace the CA",
        f"{BY_HAND}#Renewed certificates",
        f"{PAGES}/application.md",
    ),
    "second_runs": (*INSTALL, f"{PAGES}/second_runs.md"),
    "year": year(seed=1),
    "clones": (
        *INSTALL,
        "backup.md#Save a snapshot",
        "backup.md#Read one key of a snapshot",
        "backup.md#Clone a cluster",
        "../../tests/docs/pages/clones.md",
    ),
    "tls": (
        *ONE_CA[:2],
        "../../tests/docs/pages/plain_cluster.md",
        "../reference/setup.md#Move a running cluster to TLS",
    ),
    "defaults": (
        *ONE_CA[:2],
        f"{DEFAULTS}#Start",
        "../reference/setup.md#A port for resetting the root password",
        f"{DEFAULTS}#Log in",
        "troubleshooting.md#Connection refused from another machine",
        "../reference/setup.md#Move a running cluster to TLS",
        f"{DEFAULTS}#Check the peer ports",
    ),
    "recovery": (
        *INSTALL,
        "recovery.md#Members with different data",
        "recovery.md#One member has lost its data",
        "recovery.md#Salvage a member",
    ),
    "lost_majority": (*INSTALL, f"{PAGES}/lost_majority.md"),
    "space": (
        *INSTALL,
        "../../tests/docs/pages/full_database.md",
        "capacity.md#Keep it from filling",
        "capacity.md#What fills the database",
        "capacity.md#Writes are refused",
        "capacity.md#Raise the quota",
        "capacity.md#Quotas per prefix",
    ),
    "migration": (
        *ONE_CA,
        "../../tests/docs/pages/etcd_cluster.md",
        "../migration.md#Check the cluster first",
        "../migration.md#Convert the members",
        "../migration.md#Turn back",
        "../../tests/docs/pages/rest_of_the_move.md#Move",
        "../migration.md#Finish the move",
        "../../tests/docs/pages/rest_of_the_move.md#Check",
    ),
}
SECONDS = 600.0  # a minute or two on a machine that has nothing else to do
NEEDED = ("unshare", "nsenter", "ip", "useradd", "curl", "jq")


@cache
def has_machines() -> bool:
    """Whether this machine lets us make namespaces with a network between them."""
    if os.geteuid() != 0 or not all(map(shutil.which, NEEDED)):
        return False
    bridge = [*OUTER, "ip", "link", "add", "between", "type", "bridge"]
    return subprocess.run(bridge, capture_output=True).returncode == 0


def test_every_page_with_commands_is_played():
    played = {page for session in SESSIONS.values() for page in session}
    played.add("proxies.md")  # by test_pages.py, on one machine
    elsewhere = ("../migration.md", "../reference/data-directory.md", "../reference/setup.md")
    for page in (*elsewhere, *(path.name for path in OPERATE.glob("*.md"))):
        for block in blocks(OPERATE / page):
            parts = (one.partition("#") for one in played)
            assert any(name == page and block.is_in(rest) for name, _, rest in parts), block.where


def test_every_seed_plays_every_procedure():
    orders = {year(seed) for seed in range(20)}
    assert len(orders) == 20
    assert all(set(PROCEDURES) <= set(order) for order in orders)


@pytest.mark.timeout(SECONDS + 10)
@pytest.mark.parametrize("pages", SESSIONS.values(), ids=list(SESSIONS))
@pytest.mark.realtime
def test_the_commands_do_what_the_pages_say(pages: tuple[str, ...]):
    play(*(str(OPERATE / page) for page in pages))


@pytest.mark.timeout(SECONDS + 10)
@pytest.mark.realtime
def test_a_single_member_restarts_with_force():
    printed = play("--show", str(OPERATE / PAGES / "single_member.md"))
    assert "with --force, it restarts" in printed


def play(*arguments: str) -> str:
    if not has_machines():
        missing("root, namespaces and a bridge between them")
    done = subprocess.run(
        [sys.executable, "-m", "tests.docs.machines", *arguments],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=SECONDS,
    )
    assert_in_time(done.returncode != os.EX_TEMPFAIL, done.stdout)
    assert done.returncode == 0, done.stdout
    return done.stdout


START = re.compile("systemctl (start|enable --now)")


def restores() -> dict[str, str]:
    """The commands of each restore, with the next block if that is for the restored infra1."""
    found = {}
    for page in sorted(OPERATE.glob("*.md")):
        on_page = list(blocks(page))
        for block, after in zip_longest(on_page, on_page[1:]):
            if re.search(f"(snapshot|backup) restore .*{START.pattern}", block.commands, re.DOTALL):
                goes_on = after and after.commands.startswith("# on infra1\n")
                found[block.where] = block.commands + (after.commands if goes_on else "")
    return found


RESTORES = restores()


@pytest.mark.parametrize("status", [0, 1])
@pytest.mark.parametrize("commands", RESTORES.values(), ids=list(RESTORES))
def test_a_pasted_restore_starts_its_member_only_if_it_has_succeeded(commands: str, status: int):
    """Unlike the machines' shell, a terminal goes on after an error, also with the next block.

    No real program runs here.  The member's folder exists only if the restore has succeeded.
    """
    stand_ins = f"""
        PATH=/nonexistent
        for name in cat chown hostname mv rmdir systemctl; do
            eval "$name() {{ echo $name \\$*; }}"
        done
        trioetcd() {{ return {status}; }}
        test() {{ return {status}; }}
    """
    printed = subprocess.check_output(["bash", "-c", f"{stand_ins}\n{commands}\ntrue"], text=True)
    assert bool(START.search(printed)) == (status == 0)


IN_PLACE = {where: commands for where, commands in RESTORES.items() if "/restored/" in commands}


@pytest.mark.parametrize("has_old_data", [False, True])
@pytest.mark.parametrize("commands", IN_PLACE.values(), ids=list(IN_PLACE))
def test_a_pasted_restore_never_starts_the_old_data(commands: str, has_old_data: bool, tmp_path):
    """Old data cannot be moved aside here, because there is no folder for backups."""
    data = tmp_path / "lib/etcd"
    (data / "member/snap" if has_old_data else data).mkdir(parents=True)
    stand_ins = """
        trioetcd() { [ "$1" = ctl ] || mkdir -p lib/etcd/restored/member/snap; }
        chown() { true; }
        systemctl() { echo systemctl "$@"; }
    """
    script = f"{stand_ins}\n{commands.replace('/var/', './')}\ntrue"
    done = subprocess.run(["bash", "-c", script], cwd=tmp_path, capture_output=True, text=True)
    assert bool(START.search(done.stdout)) != has_old_data


def paste(page: str, containing: str, stand_ins: str, folder: Path) -> str:
    """Run a block as a terminal would, with its absolute paths below a folder."""
    [commands] = [one.commands for one in blocks(OPERATE / page) if containing in one.commands]
    script = f"{stand_ins}\n{re.sub('(?<=[ >])/(?=[a-z])', f'{folder}/', commands)}"
    return subprocess.run(["bash", "-c", script], cwd=folder, capture_output=True, text=True).stdout


def test_the_last_step_of_replacing_the_ca_can_be_repeated(tmp_path):
    for age, folder in (("old", "root/prod/certs"), ("new", "root/prod/new/certs")):
        (tmp_path / folder).mkdir(parents=True)
        (tmp_path / folder / "ca.pem").write_text(f"{age}\n")
        (tmp_path / folder / "infra1.pem").touch()
    stand_ins = 'scp() { cat "$1"; }; trioetcd() { true; }'
    for _ in range(2):
        assert paste("security.md", "-until-", stand_ins, tmp_path) == "new\nnew\n"


@pytest.mark.parametrize("status", [0, 1])
def test_the_force_needs_its_copy_of_the_data(status: int, tmp_path):
    (tmp_path / "etc/etcd").mkdir(parents=True)
    stand_ins = f"""
        cp() {{ return {status}; }}
        systemctl() {{ echo systemctl "$@"; }}
        sed() {{ true; }}
        trioetcd() {{ true; }}
    """
    printed = paste("recovery.md", "FORCE_NEW_CLUSTER", stand_ins, tmp_path)
    assert bool(START.search(printed)) == (status == 0)
    assert (tmp_path / "etc/etcd/etcd.env").exists() == (status == 0)


@pytest.mark.parametrize("status", [0, 1])
def test_the_root_password_stays_until_the_cluster_has_the_new_one(status: int, tmp_path):
    file = tmp_path / "root/prod/root-password"
    file.parent.mkdir(parents=True)
    file.write_text("old\n")
    stand_ins = f"openssl() {{ echo new; }}; trioetcd() {{ return {status}; }}"
    paste("security.md", "user passwd root", stand_ins, tmp_path)
    assert file.read_text() == ("old\n" if status else "new\n")


def test_a_move_to_an_existing_directory_leaves_the_member_running(tmp_path):
    (tmp_path / "srv/etcd").mkdir(parents=True)
    assert paste("../reference/setup.md", "data.conf", 'systemctl() { echo "$@"; }', tmp_path) == ""
    assert os.listdir(tmp_path) == ["srv"]


@cache
def texts_of_the_source() -> str:
    """Every string of the code; parts of one that are filled in are `…`."""
    found = []
    for path in sources(*PACKAGES):
        for node in nodes_of(path):
            if isinstance(node, ast.JoinedStr):
                parts = (one.value if isinstance(one, ast.Constant) else "…" for one in node.values)
                found.append("".join(map(str, parts)))
            elif isinstance(node, ast.Constant) and isinstance(node.value, str):
                found.append(node.value)
    return "\n".join(found)


def messages() -> list[str]:
    pages = (OPERATE / "troubleshooting.md", ROOT / "docs" / "reference" / "messages.md")
    text = "".join(page.read_text(encoding="utf-8") for page in pages)
    text += (OPERATE / "copies.md").read_text(encoding="utf-8").partition("\n## ")[0]
    cells = re.findall(r"^\| (`[^|]+) \|", text, re.MULTILINE)
    return [message for cell in cells for message in re.findall(r"`([^`]+)`", cell)]


FATAL = (
    "StartError|CannotJoin|JoinRefused|Inconsistent|UnusableDatabase|SegmentsBroken"
    "|BadInitialCluster"
)


REMEDY = re.compile(r"[:;,] (check|choose|correct|give|keep|move|remove|restore|run|start|use) ")


def test_every_fatal_message_is_explained_or_names_its_remedy():
    """Except those of `open_node`'s arguments, and those that only pass on another error."""
    known, unexplained = messages(), []
    for path in sources("actors", "trioetcd/server", "trioetcd/cli/serve"):
        text = (ROOT / path).read_text(encoding="utf-8")
        if str(path).endswith("embedded_node.py") or not re.search(f"raise ({FATAL})", text):
            continue
        for node in ast.walk(ast.parse(text)):
            if isinstance(node, ast.Raise) and re.match(rf"raise ({FATAL})\(", ast.unparse(node)):
                parts = [one.value for one in ast.walk(node) if isinstance(one, ast.Constant)]
                words = "".join(part for part in parts if isinstance(part, str))
                is_explained = REMEDY.search(words) or any(message in words for message in known)
                if words.strip() and not is_explained:
                    unexplained.append(words)
    assert unexplained == []


def test_there_are_messages():
    assert len(messages()) > 30


@pytest.mark.parametrize("message", messages())
def test_the_message_is_one_of_ours(message: str):
    table = {
        kind.text.removeprefix("etcdserver: ")
        for kind in vars(errors).values()
        if isinstance(kind, type) and issubclass(kind, errors.EtcdError)
    }
    assert message in table or message in texts_of_the_source()


@pytest.mark.slow
def test_units_are_sound():
    verify = require_program("systemd-analyze")
    units = [*UNITS.glob("*.service"), *UNITS.glob("*.timer")]
    done = subprocess.run([verify, "verify", *units], stderr=subprocess.PIPE, text=True)
    faults = [line for line in done.stderr.splitlines() if "is not executable" not in line]
    assert faults == []


def test_units_start_what_there_is():
    for unit in UNITS.glob("*.service"):
        assert "/opt/trioetcd/bin/trioetcd " in unit.read_text(encoding="utf-8"), unit
    assert Path(sys.executable).with_name("trioetcd").exists()
