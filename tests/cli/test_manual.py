"""`trioetcd manual` lists, shows and searches the users' pages."""

import os
import pty
import re
import shlex
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from tests.architecture.source import ROOT
from trioetcd.cli.main import main
from trioetcd.cli.manual import pages
from trioetcd.cli.manual.layout import for_terminal
from trioetcd.cli.manual.pages import Manual, marked_lines
from trioetcd.cli.manual.search import search

DOCS = ROOT / "docs"
MANUAL = Manual(DOCS)


@pytest.fixture
def manual(capsys):
    """Runs the command, which must succeed, and returns its output."""

    def run(*words: str) -> str:
        assert main(["manual", *words]) == 0
        output, errors = capsys.readouterr()
        assert errors == ""
        return output

    return run


@pytest.mark.slow
def test_the_list_leads_to_every_page_for_users_and_to_no_other(manual):
    names = re.findall(r"^  (\S+)", manual(), re.MULTILINE)
    files = {*DOCS.rglob("*.md"), DOCS / "reference/etcd.yaml"} - {*DOCS.glob("internals/*")}
    assert sorted(map(manual, names)) == sorted(file.read_text("utf-8") for file in files)


@pytest.mark.parametrize(
    ("word", "path"),
    [
        ("recovery", "operate/recovery.md"),
        ("Recovery", "operate/recovery.md"),
        ("docs/operate/recovery.md", "operate/recovery.md"),
        ("docs\\operate\\recovery.md", "operate/recovery.md"),
        ("../operate/recovery.md", "operate/recovery.md"),
        ("ctl", "ctl.md"),
        ("reference/ctl", "reference/ctl.md"),
        ("proxies", "operate/proxies.md"),
        ("testing", "testing.md"),
        ("docs/README.md", "README.md"),
    ],
)
def test_a_page_has_a_name_and_a_path(manual, word, path):
    assert manual(word) == (DOCS / path).read_text("utf-8")


@pytest.mark.parametrize(
    "words",
    [
        'recovery "The majority is lost"',
        "recovery the majority is lost",
        "recovery the-majority-is-lost",
        "recovery.md#the-majority-is-lost",
        r"recovery \"The majority is lost\"",  # from a log in JSON
        "docs/operate/recovery.md, The majority is lost",  # from an earlier release
    ],
)
def test_a_section_comes_with_its_subsections_and_its_code(manual, words):
    shown = manual(*shlex.split(words))
    page = (DOCS / "operate/recovery.md").read_text("utf-8")
    section = page[page.index("## The majority is lost") : page.index("## Salvage a member")]
    assert shown == f"{section}This is a section of `trioetcd manual recovery`.\n"


@pytest.mark.parametrize(
    ("words", "best"),
    [
        ("lost ROOT password", 'security "A lost root password"'),
        ("database space exceeded", None),
        ("backup bucket", 'backup "Back up to a bucket"'),
        ("lost quorum", 'recovery "The majority is lost"'),
        ("--bump-revision", None),
        ("[", None),
    ],
)
@pytest.mark.quick(1)
def test_the_first_hit_for_a_few_words_contains_them(manual, words, best):
    first = re.findall(r"^trioetcd manual (.*)", manual(*words.split()), re.MULTILINE)[0]
    assert best in (None, first)
    text = f"{first} {manual(*shlex.split(first))}".lower()
    assert all(word in text for word in words.lower().split())


LOG_LINE = (
    '{"level":"warn","logger":"etcd-client","msg":"retrying of unary invoker failed","attempt":0,'
    '"error":"rpc error: code = Unavailable desc = etcdserver: %s"}'
)


@pytest.mark.parametrize(
    ("pasted", "section"),
    [
        ("Error: etcdserver: mvcc: database space exceeded", "Writes fail, but reads work"),
        ("Error: context deadline exceeded", "The cluster does not respond"),
        ("x509: certificate has expired or is not yet valid: current time 2031-01-02", "TLS"),
        ("trioetcd.errors.TooManyRequests", "The cluster is slow or overloaded"),
        (LOG_LINE % "no leader", "The cluster does not respond"),
        (LOG_LINE % "rpc not supported for learner", "One member refuses clients"),
    ],
)
@pytest.mark.quick(1)
def test_a_pasted_error_finds_its_row_first(manual, pasted, section):
    assert manual(pasted).splitlines()[0] == f'trioetcd manual troubleshooting "{section}"'


@pytest.fixture
def small_manual(tmp_path):
    sections = {
        "One": "A member serves keys.",
        "Two": "A member renews leases.",
        "Three": "A member compacts keys.",
    }
    text = "".join(f"## {title}\n\n{words}\n\n" for title, words in sections.items())
    (tmp_path / "page.md").write_text(f"# Page\n\n{text}")
    return Manual(tmp_path)


@pytest.mark.parametrize(
    ("query", "titles"),
    [
        ("compaction of a key", ["Three", "One"]),  # by stems, and the most words first
        ("keys leases", ["Two", "One", "Three"]),  # the rarest word first
        ("how would my zebra renew it?", ["Two"]),  # no word is required
        ("ttl", ["Two"]),
        ("what is it", []),
    ],
)
def test_sections_are_ranked_by_the_most_and_the_rarest_words(small_manual, query, titles):
    commands = [hit.command for hit in search(small_manual, query)]
    assert commands == [f'trioetcd manual page "{title}"' for title in titles]


def test_a_word_in_an_example_is_found_but_counts_less_than_in_the_text(tmp_path):
    example = "Save the keys.\n\n```sh\nrestart\nrestart\nrestart\n```"
    text = f"# Page\n\n## One\n\n{example}\n\n## Two\n\nA member can restart at any time.\n"
    (tmp_path / "page.md").write_text(text)
    commands = [hit.command for hit in search(Manual(tmp_path), "restarting")]
    assert commands == ['trioetcd manual page "Two"', 'trioetcd manual page "One"']


@pytest.mark.parametrize("word", ["recovry", "internals/startup", "../pyproject.toml.x", "/etc/x"])
@pytest.mark.quick(1)
def test_words_that_match_nothing_lead_to_the_list(capsys, word):
    assert main(["manual", word]) == 1
    output, errors = capsys.readouterr()
    assert output == ""
    assert "list the pages with `trioetcd manual`" in errors
    assert ("\ttrioetcd manual recovery\n" in errors) == (word == "recovry")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("question", "section"),
    [
        ("longest key", 'concepts "Keys and prefixes"'),
        ("How long can a key be?", 'concepts "Keys and prefixes"'),
        ("max key length", 'limits "Requests and connections"'),
        ("how many watchers does a member hold", 'capacity "Watches"'),
        ("maximum watchers", 'capacity "Watches"'),
        ("does a watch see an expiry", 'concepts "Leases"'),
        ("plain put makes leased key permanent", 'concepts "Leases"'),
        ("delete all keys", 'concepts "Delete all keys"'),
        ("wildcards", 'ctl "Search all keys"'),
        ("we forgot the password of root, now what?", 'security "A lost root password"'),
        ("why does my db keep growing", 'capacity "Keep it from filling"'),
        ("give a node another IP", 'members "Move a member to another address"'),
        ("two of my three servers are gone for good", 'recovery "The majority is lost"'),
        ("why does the leader keep changing", 'troubleshooting "Frequent leader elections"'),
        ("can I roll back to the older version", 'upgrade "Go back"'),
        ("curl watch prefix", 'compatibility "The JSON API"'),
        ("address already in use", 'troubleshooting "A member does not start"'),
        ("holds the file lock", 'troubleshooting "A member does not start"'),
        ("copies Two histories", 'copies "Two lineages"'),  # as the alerts of 0.12.0 name it
        ("members have different histories", 'copies "Two lineages"'),
        ("container runs as root", 'deployment "Which user the member runs as"'),
        ("negative serial number", 'differences "Which certificates each server accepts"'),
        ("snapshot read too slowly", 'limits "Concurrent and slow snapshots"'),
        ("log lines are missing", 'metrics "Sampling and dropped log lines"'),
        ("is a lock reentrant", 'library "Locks"'),
        ("ImportError after chroot", 'library "Imports after chroot"'),
        ("helm chart twice as a subchart", 'deployment "As a subchart"'),
    ],
)
def test_a_common_question_finds_its_answer_among_the_first_hits(capsys, question, section):
    assert main(["manual", *question.split()]) == 0
    commands = [line for line in capsys.readouterr().out.splitlines() if "trioetcd manual " in line]
    assert f"trioetcd manual {section}" in [line.strip() for line in commands[:3]]


def test_an_installation_without_the_pages_says_so(capsys, monkeypatch, tmp_path):
    monkeypatch.setattr(pages, "_PACKAGE", tmp_path / "trioetcd")
    assert main(["manual"]) == 1
    assert "this installation has no manual" in capsys.readouterr().err


def test_the_layout_wraps_prose_and_turns_links_into_commands(tmp_path):
    (tmp_path / "b.md").write_text("# B\n\n## Step one\n")
    text = """# A

1. Read [this](b.md#step-one) and
   [that](../LICENSE), but not `x[0](y)`.

   ```sh fails
   # a comment that is much longer than the terminal is wide
   ```

| Message | Cause |
|---|---|
| `a \\| b` | See [B](b.md). |
"""
    (tmp_path / "a.md").write_text(text)
    manual = Manual(tmp_path)
    assert for_terminal(text, manual.by_name["a"], manual, 46).splitlines() == [
        "# A",
        "",
        "1. Read this (`trioetcd manual b step-one`)",
        "   and that (LICENSE in trioetcd's",
        "   repository), but not `x[0](y)`.",
        "",
        "   ```sh",
        "   # a comment that is much longer than the terminal is wide",
        "   ```",
        "",
        "- Message: `a | b`",
        "  Cause: See B (`trioetcd manual b`).",
    ]


@pytest.mark.slow
def test_the_layout_of_each_page_keeps_its_code_and_its_words():
    for page in (one for one in MANUAL.by_path.values() if one.is_markdown):
        text = page.section(page.sections()[0].title)
        shown = for_terminal(text, page, MANUAL, 79)
        lines, words = set(shown.splitlines()), set(re.findall(r"\w+", shown))
        for line, is_code in marked_lines(text):
            if is_code:
                assert line in lines or "```" in line, page.path
            else:
                prose = re.sub(r"\]\([^()\s]+\)", "]", line)
                assert set(re.findall(r"\w+", prose)) <= words, (page.path, line)
        assert ".md#" not in shown, page.path


def on_terminal(pager: str, *words: str) -> str:
    ours, theirs = pty.openpty()
    command = [sys.executable, "-m", "trioetcd", "manual", *words]
    with subprocess.Popen(command, stdout=theirs, env=os.environ | {"PAGER": pager}) as process:
        os.close(theirs)
        shown = b""
        with open(ours, "rb", buffering=0) as terminal, suppress(OSError):  # EIO at its end
            while data := terminal.read(65536):
                shown += data
    assert process.returncode == 0
    return shown.decode()


@pytest.mark.slow
def test_a_terminal_gets_the_page_through_the_pager():
    lines = on_terminal("sed 's/^/paged /'", "recovery").splitlines()
    assert lines[0] == "paged # Recover from lost or damaged data"
    assert all(line.startswith("paged ") for line in lines)


@pytest.mark.slow
@pytest.mark.parametrize("pager", ["", "no-such-pager"])
def test_without_a_working_pager_the_page_is_printed(pager):
    assert on_terminal(pager, "recovery").count("## The majority is lost") == 1


@pytest.mark.slow
@pytest.mark.parametrize("pager", ["head -1", "read line; kill -INT $PPID; echo $line"])
def test_a_pager_may_exit_early_and_gets_interrupts_alone(pager):
    assert on_terminal(pager, "trioetcd.client").count("\n") == 1


@pytest.mark.slow
@pytest.mark.parametrize("words", [[], ["recovery"], ["quorum", "lost"], ["xyzzy"], ["--help"]])
def test_the_command_imports_neither_trio_nor_the_server(words, tmp_path: Path):
    command = [sys.executable, "-X", "importtime", "-m", "trioetcd", "manual", *words]
    imports = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True).stderr
    assert "trioetcd.cli.manual.pages" in imports
    assert not re.findall(r"\| +(trio|google|trioetcd\.(?:server|client|actors))\b", imports)
