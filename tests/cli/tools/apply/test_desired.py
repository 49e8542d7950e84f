"""What a file for `ctl apply` means, and how its mistakes are reported."""

import codecs
import json
from dataclasses import dataclass

import pytest

from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.tools.apply.desired import File, Limits, read_desired
from trioetcd.client.recipes.settings_parser import parse_settings

KEYS = "prefix: p/\nkeys:\n"
SAMPLE = f"{KEYS}  city: Köln\n  motd: |\n    one\n    two\nusers:\n  web: [a]\n"


def read(contents: bytes, **options):
    return read_desired([File("file", contents)], **options)


def keys_of(contents: str | bytes) -> dict[str, str]:
    data = contents.encode() if isinstance(contents, str) else contents
    return {key.decode(): one.data.decode() for key, one in read(data).keys.items()}


@pytest.mark.parametrize(
    "typed", ["no", "16.10", "010", "1e3", "0x_", "~", "null", "", "12:30", "2030-01-02", "=", "<<"]
)
def test_a_value_is_the_text_as_typed(typed):
    assert keys_of(f"{KEYS}  a: {typed}\n") == {"p/a": typed}


@pytest.mark.parametrize(
    ("typed", "stored"),
    [
        ("{}", "{}"),
        ("[]", "[]"),
        ("[no, Yes, off, y, none, 16.10]", '["no", "Yes", "off", "y", "none", 16.10]'),
        (
            "[1.2.3, 80:80, 2030-01-02, 5s, e5, _1]",
            '["1.2.3", "80:80", "2030-01-02", "5s", "e5", "_1"]',
        ),
        ("[{010: a, False: b}]", '[{"010": "a", "False": "b"}]'),
        ("[1, '1', !!str 1, true, 'true', null]", '[1, "1", "1", true, "true", null]'),
        ("[{on: [é]}, {}]", '[{"on": ["é"]}, {}]'),
    ],
    ids=lambda text: text[:20],
)
def test_lists_and_empty_mappings_become_json(typed, stored):
    assert keys_of(f"{KEYS}  a: {typed}\n") == {"p/a": stored}
    json.loads(stored)


@pytest.mark.parametrize(
    "typed",
    [
        *("1e-05", "1.0e-05", "12e45", "1E+3", "010", "09", "-0", "+1", ".5", "5.", "1_000"),
        *("0x1F", "0o17", "0b11", "-.inf", ".NaN", "NaN", "-Infinity", "9" * 5000),
        *("False", "TRUE", "Null", "NULL", "None", "~", ""),
    ],
    ids=lambda text: text[:9],
)
def test_in_a_list_a_lookalike_of_a_literal_needs_quotes(typed):
    for start, stored in (("-", [typed]), ("- b: &name", [{"b": typed}])):
        with pytest.raises(CommandFailed, match=r"^file, line 4: .*quotes"):
            keys_of(f"{KEYS}  a:\n  {start} {typed}\n")
        for text in (f"'{typed}'", f"!!str {typed}"):
            assert json.loads(keys_of(f"{KEYS}  a:\n  {start} {text}\n")["p/a"]) == stored


@pytest.mark.parametrize(
    "typed",
    ["1e-05", "1E+400", "-0", "16.10", "9" * 5000, "true", "null"],
    ids=lambda text: text[:9],
)
def test_json_keeps_its_literals_as_typed(typed):
    keys = keys_of(f'{{"prefix":"p/","keys":{{"a":{typed},"b":[{typed},{{"c":"{typed}"}}]}}}}')
    assert keys == {"p/a": typed, "p/b": f'[{typed}, {{"c": "{typed}"}}]'}


@pytest.mark.parametrize("is_escaped", [True, False])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_json_keeps_every_character(is_escaped, encoding):
    odd = "".join(map(chr, range(0x100))) + '\u2028 \u2029 \ufeff\uffff😀\\" ], {'
    keys = {odd * 4: odd, "<<": [odd, {odd: []}], "empty": {}}
    text = json.dumps({"prefix": "p/", "keys": keys}, ensure_ascii=is_escaped, indent="\t")
    found = keys_of(text.replace("\n", "\r\n").encode(encoding))
    assert json.loads(found.pop("p/<<")) == keys["<<"]
    assert found == {f"p/{odd * 4}": odd, "p/empty": "{}"}


@pytest.mark.parametrize("character", "\x85\u2028\u2029", ids=ascii)
def test_yaml_needs_an_escape_for_an_unusual_line_break(character):
    escape = f"\\u{ord(character):04X}"
    for line in (f"a: b{character}  c", f'a: "b {character} c"', f"# note{character}  a: 1"):
        with pytest.raises(CommandFailed, match=r"^file, line 3: ") as caught:
            keys_of(f"{KEYS}  {line}\n")
        assert escape in str(caught.value)
    assert keys_of(f'{KEYS}  a: "b {escape} c"') == {"p/a": f"b {character} c"}


@dataclass
class Database:
    port: int
    version: str


@dataclass
class Config:
    db: Database
    copies: list[Database]
    words: list[str]
    routes: dict[str, bool]
    empty: dict[str, int]
    limit: int | None


@pytest.mark.parametrize("prefix", ["shop/", "shop", "shop.", "''"])
def test_settings_read_what_the_file_says(prefix):
    keys = keys_of(
        f"prefix: {prefix}\nkeys:\n  db: &db {{port: 1, version: 16.10}}\n  copies: [*db]\n"
        "  words: [no, 1.10, '1e3', true]\n  routes: {/a/b: no, on: yes}\n  empty: {}\n  limit:\n"
    )
    prefix = prefix.strip("'")
    values = {key.removeprefix(prefix): value.encode() for key, value in keys.items()}
    db, words = Database(1, "16.10"), ["no", "1.10", "1e3", "true"]
    routes = {"/a/b": False, "on": True}
    assert parse_settings(Config, values, prefix) == Config(db, [db], words, routes, {}, None)


@pytest.mark.parametrize(
    "contents",
    [
        SAMPLE.replace("\n", "\r\n").encode(),
        codecs.BOM_UTF8 + SAMPLE.encode(),
        SAMPLE.replace("\n", "\r\n").encode("utf-16"),
        f"# title\n---\n{SAMPLE}roles:\n# none yet\n---\n".encode(),
        SAMPLE.replace("city: ", "city:\t").rstrip().encode(),
        json.dumps(
            {"prefix": "p/", "keys": {"city": "Köln", "motd": "one\ntwo\n"}}, indent="\t"
        ).encode(),
    ],
    ids=range(6),
)
def test_files_work_as_people_save_them(contents):
    assert keys_of(contents) == {"p/city": "Köln", "p/motd": "one\ntwo\n"}


def test_an_empty_value_may_have_a_comment():
    contents = f"{KEYS}  a: # none\n  b:\n  #c: 1\n  d: #old\n    e: {{f: ''}}\n  g: ## none\n  h:"
    assert keys_of(contents) == dict.fromkeys(["p/a", "p/b", "p/d/e/f", "p/g", "p/h"], "")


def test_the_escapes_of_json_are_joined():
    assert keys_of(json.dumps({"prefix": "p/", "keys": {"😀": ["😀"]}})) == {"p/😀": '["😀"]'}


def test_roles_and_quotas():
    desired = read(
        b"roles:\n  r:\n  - {queue: q, namespace: n/}\n  - schedule: s\n"
        b"  - {prefix: a/, access: read}\n  - {prefix: a/, access: write}\n"
        b"  - {key: k, access: read}\n  - {key: k, end: m, access: write}\n"
        b"quotas: {a/: {bytes: 1KiB}, b/: {keys: 0}, c/: {}}\n"
    )
    prefixes = (b"n/q/", b"n/__claims/q/", b"n/__q/", b"s/", b"a/")
    assert desired.roles["r"] == {
        **{(one, one[:-1] + b"0"): "readwrite" for one in prefixes},
        (b"__directory/schedules/s", b""): "readwrite",
        (b"k", b""): "read",
        (b"k", b"m"): "write",
    }
    assert desired.quotas == {b"a/": Limits(1024), b"b/": Limits(None, 0), b"c/": Limits()}


LAUGHS = "".join(f"  a{n + 1}: &a{n + 1} [{f'*a{n}, ' * 10}]\n" for n in range(20))
DEEP = "[" * 90 + "{}" + "]" * 90
LONG_NAME = f"  ? {'n' * 20_000}\n  : {{{', '.join(f'k{n}: 1' for n in range(900))}}}\n"


@pytest.mark.parametrize(
    ("contents", "line", "words"),
    [
        ("# nothing\n", 1, "the file is empty"),
        ("- a\n", 1, "expected a mapping"),
        ("prefix: p/\nkey: {}\n", 2, "did you mean `keys`"),
        ("\nkeys: {a: 1}\n", 2, "needs a `prefix`"),
        ("keys: {a: 1}\nprefix:\n", 2, "needs a `prefix`"),
        (f"{KEYS}  a: 1\n  'a': 2\n", 4, "duplicate of the key in line 3"),
        (f"{KEYS}  a: 1\nkeys: {{}}\n", 4, "duplicate"),
        (f"{KEYS}  a:\n  - b: 1\n    b: 2\n", 5, "duplicate"),
        (f"{KEYS}  a/b: 1\n  a:\n    b: 2\n", 5, "already set in line 3"),
        (f"{KEYS}  a: &a {{b: 1}}\n  c:\n    <<: *a\n", 5, "`<<`"),
        (f"{KEYS}  a: [{{<<: {{}}}}]\n", 3, "`<<`"),
        (f"{KEYS}  a: !secret x\n", 3, "the tag !secret"),
        (f"{KEYS}  a: !!binary eA==\n", 3, "the tag !!binary"),
        (f"{KEYS}  a: !!set {{b}}\n", 3, "the tag !!set"),
        (f"{KEYS}  a: {{{{ template }}}}\n", 3, "put it in quotes"),
        (f"{KEYS}  a: &x7Tq\n", 3, "begins with `&`"),
        (f"{KEYS}  a: #alerts\r\n", 3, "begins with `#`"),
        (f"{KEYS}  a:\n  - #fff\n", 4, "begins with `#`"),
        (f"{KEYS}  a: {{hosts: b,c}}\n", 3, "has no value"),
        (f"{KEYS}  a: [{{port:5432}}]\n", 3, "has no value"),
        (f"{KEYS}  a: */5 * * * *\n", 3, "single quotes"),
        (f"{KEYS}  a: @daily\n", 3, "single quotes"),
        (f"{KEYS}  a: Note: closed\n", 3, "single quotes"),
        (f"{KEYS}  a: [::1]:80\n", 3, "single quotes"),
        (f'{KEYS}  a: "C:\\Users"\n', 3, "single quotes"),
        (f"{KEYS}  '': 1\n", 3, "a name is missing"),
        (f"{KEYS}  a:\n  \xa0\xa0b: 1\n", 4, "U+00A0"),
        (f"{KEYS}  a:\n    b:\xa01\n", 4, "no-break space"),
        (f"{KEYS}  a:\xa01\n  b: 2\n", 3, "no-break space"),
        (f"{KEYS}\ta: 1\n", 3, "tab"),
        (f"{KEYS}  a: 'open\n  b: 1\n", 5, "begins in line 3"),
        (f"{KEYS}  a: *none\n", 3, "undefined alias"),
        (f"{KEYS}  a: \x1b\n", 3, "U+001B"),
        (f'{KEYS}  a: "\\ud800"\n', 3, "surrogate"),
        (f'{KEYS}  a: "\\UFFFFFFFF"\n', 3, "too large"),
        (f"{KEYS}  a: Köln\n".encode("cp1252"), 3, "not UTF-8"),
        (f"{KEYS}  a: 1\n---\nusers: {{}}\n", 5, "second document"),
        (f"{KEYS}  a0: &a0 x\n{LAUGHS}", 9, "aliases expand"),
        (f"{KEYS}  a: &a [*a]\n", 3, "aliases expand"),
        (f"{KEYS}  a: &a {DEEP}\n  b: {DEEP.replace('{}', '*a')}\n", 3, "100 levels"),
        pytest.param(
            f"{KEYS}  a: {'[' * 5000}\n", 3, "too deeply", marks=pytest.mark.slow, id="deep"
        ),
        pytest.param(KEYS + LONG_NAME, 4, "exceed the limit", marks=pytest.mark.slow),
        (
            '{"prefix": "p/",\r\n"keys": {"a": 1,\r\n"\\u0061": 2}}',
            3,
            "duplicate of the key in line 2",
        ),
        ('{"prefix": "p/", "keys": {"a": [\n{"b": 1, "b": 1}]}}', 2, "duplicate"),
        ('{"prefix": "p/", "keys": {"a": "\u2028",\n"b": "\\ud800"}}', 2, "surrogate"),
        ('{"prefix": "p/", "keys": {"a": [1e-05],\n}}', 1, "would be stored as text"),
        ('{"prefix": "p/", "keys": {"a": [NaN]}}', 1, "would be stored as text"),
        (f'{{"prefix": "p/", "keys": {{"a": {"[" * 200}{"]" * 200}}}}}', 1, "100 levels"),
        ('\n{"key": {}}', 2, "did you mean `keys`"),
        ("null", 1, "expected a mapping"),
        ("roles:\n  root: []\n", 2, "built in"),
        ("roles:\n  r:\n", 2, "a list of permissions"),
        ("roles:\n  r:\n  - prefix: a\n", 3, "`access` must be"),
        ("roles:\n  r:\n  - access: read\n    prefix:\n", 4, "a name is missing"),
        ("roles:\n  r:\n  - access: read\n", 3, "needs a `prefix`"),
        ("roles:\n  r:\n  - queue: a\n    access: read\n", 4, "cannot have `access`"),
        ("roles:\n  r:\n  - {key: b, end: a, access: read}\n", 3, "after `key`"),
        ("users:\n  web: {password: hunter2}\n", 2, "`user passwd`"),
        ("users:\n  web:\n", 2, "a list of roles"),
        ("quotas:\n  a/:\n    keys: 1\n    bytes: much\n", 4, "not a valid size"),
        ("quotas:\n  a/:\n    keys:\n", 3, "a limit is missing"),
        (f"quotas:\n  {'a' * 500}: {{}}\n", 2, "480 bytes"),
    ],
    ids=lambda value: ascii(value)[-20:].replace("\\", "/"),
)
def test_a_mistake_names_its_line(contents, line, words):
    with pytest.raises(CommandFailed, match=f"^file, line {line}: ") as caught:
        keys_of(contents)
    assert words in str(caught.value)
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize(
    "contents", ["prefix: p\nkeys: {}", "prefix: ''\nkeys: {}", "prefix: p/", KEYS, "users: {}"]
)
def test_pruning_needs_keys_and_a_prefix_that_ends_in_a_slash(contents):
    read(contents.encode())
    with pytest.raises(CommandFailed, match="--prune needs"):
        read(contents.encode(), prunes=True)
