"""A mistyped command or flag leads to the right one."""

import re

import pytest

from trioetcd.cli import hints
from trioetcd.cli.main import main
from trioetcd.server.config.flags import BY_NAME
from trioetcd.server.config.server import load

LIST_KEYS = "trioetcd ctl get --prefix --keys-only PREFIX"
LISTEN = "--listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379"
WRITE_OUT = "--write-out FORMAT, or -w FORMAT"
HINTS = {
    "trioetcd doctor": ["trioetcd ctl doctor"],
    "trioetcd doctro": ["trioetcd ctl doctor"],
    "trioetcd mem list": ["trioetcd ctl member"],
    "trioetcd ctl revoke 1": ["trioetcd ctl lease revoke"],
    "trioetcd ctl lease rm 1": ["revoke"],
    "trioetcd get a": ["trioetcd ctl get"],
    "trioetcd rm a": ["trioetcd ctl del"],
    "trioetcd help get": ["trioetcd ctl get"],
    "trioetcd snapshot save a": ["trioetcd ctl snapshot", "trioetcd util snapshot"],
    "trioetcd sreve": ["serve"],
    "trioetcd start": ["serve"],
    "trioetcd --data-dir=a": ["trioetcd serve --data-dir ..."],
    "trioetcd --endpoints a get b": ["trioetcd ctl --endpoints ..."],
    "trioetcd ctl backup": ["trioetcd util backup", "trioetcd ctl snapshot save"],
    "trioetcd ctl snapshot backup a": ["save"],
    "trioetcd ctl certs init": ["trioetcd util certs"],
    "trioetcd ctl ls": [LIST_KEYS],
    "trioetcd ctl rm a": ["del"],
    "trioetcd ctl delete a": ["del"],
    "trioetcd ctl GET a": ["get"],
    "trioetcd ctl gte a": ["get"],
    "trioetcd ctl members": ["member"],
    "trioetcd ctl health": ["trioetcd ctl endpoint health"],
    "trioetcd ctl serve": ["trioetcd serve"],
    "trioetcd ctl member ls": ["list"],
    "trioetcd ctl member rm a": ["remove"],
    "trioetcd ctl user rm a": ["delete"],
    "trioetcd ctl member doctor": [],
    "trioetcd ctl xyzzy": [],
    "trioetcd util snapshot save a": ["trioetcd ctl snapshot save"],
    "trioetcd util doctor": ["trioetcd ctl doctor"],
    "etcdctl verify": ["etcdutl verify"],
    "trioetcd serve --datadir a": ["--data-dir"],
    "trioetcd serve --DATA_DIR=a": ["--data-dir"],
    "trioetcd serve --listen-client-url a": ["--listen-client-urls"],
    "trioetcd serve --quota 1": ["--quota-backend-bytes"],
    "trioetcd serve --xyzzy": [],
    "trioetcd serve --port 3000": [LISTEN.replace("2379", "3000")],
    "trioetcd serve -p=3000": [LISTEN.replace("2379", "3000")],
    "trioetcd serve --host=a": [LISTEN],
    "trioetcd serve --cacert a": ["--trusted-ca-file"],
    "trioetcd serve --key a": ["--key-file"],
    "trioetcd gateway start --port 1": ["--listen-addr HOST:PORT"],
    "trioetcd ctl get a --port 1": ["--endpoints HOST:PORT"],
    "trioetcd ctl --ca-file a get b": ["--cacert"],
    "trioetcd ctl get a --cert-file b": ["--cert"],
    "trioetcd ctl get a -u root": ["--user"],
    "trioetcd ctl -o json get a": [WRITE_OUT],
    "trioetcd ctl get a -ojson": [WRITE_OUT],
    "trioetcd ctl get a --format=json": [WRITE_OUT],
    "trioetcd ctl get a -prefix": ["--prefix"],
    "trioetcd ctl get a -endpoints=b": ["--endpoints"],
    "trioetcd ctl get a -z": [],
    "trioetcd util snapshot status a -o json": [WRITE_OUT],
    "trioetcd ctl get a --prefx": ["--prefix"],
    "trioetcd ctl put a 1 --ttl 60": ["--lease ID, with the ID that `lease grant SECONDS` prints"],
    "trioetcd ctl get a --ttl": [],
    "trioetcd ctl get a --recursive": ["--prefix"],
    "trioetcd ctl del a -r": ["--prefix"],
    "trioetcd ctl watch --recursive a": ["--prefix"],
    "trioetcd ctl put a 1 --recursive": [],
    "trioetcd ctl --endpoint a get b": ["--endpoints"],
    "trioetcd util defrag --datadir a": ["--data-dir"],
    "trioetcd gateway start --listen-adr a": ["--listen-addr"],
}


@pytest.mark.parametrize("line", HINTS)
def test_a_mistake_gets_the_right_hint_or_none(line: str, capsys):
    name, *words = line.split()
    assert main(words, name) != 0
    found = re.search(r"Did you mean this\?\n((?:\t.*\n)+)", error := capsys.readouterr().err)
    assert (re.findall(r"\t(.*)", found[1]) if found else []) == HINTS[line]
    if found:
        assert error[found.end() :].count("\n") <= 20, "the hint would scroll away"


@pytest.mark.parametrize("line", ["ctl", "ctl member add", "util", "util wal", "serve", "gateway"])
def test_help_before_a_command_shows_its_help(line: str, capsys):
    assert main([*line.split(), "--help"]) == 0
    expected = capsys.readouterr().out
    assert main(["help", *line.split()]) == 0
    assert capsys.readouterr().out == expected


def test_a_compaction_without_a_number_says_where_to_find_one(capsys):
    assert main(["ctl", "compaction", "now"], "trioetcd") == 1
    assert "`get KEY -w fields` shows the current one" in capsys.readouterr().err


def test_an_unknown_flag_without_a_hint_gets_the_help(capsys):
    assert main(["ctl", "put", "--xyzzy"], "trioetcd") == 1
    assert "--prev-kv" in capsys.readouterr().err


@pytest.mark.parametrize("name", ["port", "peer-port", "verbose", "json"])
def test_serve_accepts_the_flags_that_it_suggests(name: str):
    suggested = hints.flag(name, BY_NAME).partition("\t")[2].split()
    assert suggested
    load(suggested, {}, str)
