"""Reduces text to the terms by which a question and its answer are compared.

People ask in their own words.  So a *term* is the stem of a word, words that say nothing about the
subject are left out, and a word of a question also stands for the manual's words for that thing.
"""

import re
from functools import cache

_WORD = re.compile(r"[a-z0-9]+")
_VERSION_OR_ADDRESS = re.compile(r"\bv?\d+(\.\d+)+")
_INNER_CAPITAL = re.compile(r"(?<=[a-z])(?=[A-Z])")  # as in `LeaseLost`
# What is cut from a word, in this order.  At least three letters remain.
_ENDINGS = [
    re.compile(rf"(?<=[a-z]{{3}})({ending})$")
    for ending in (
        r"(?<![su])s",
        r"ing|(?<!e)ed|(?<=[a-z]{4})(ly|ment)",  # codespell:ignore ment
        r"(?<=[st])ion|ity|ie|[eiy]",
        r"(?<=[a-z]{5})at",
    )
]
_DOUBLED_END = re.compile(r"([a-z])\1$")  # as in what is left of `stopped`
# The whole manual is about etcd, so its names are fillers too.
_FILLERS = frozenset(
    _WORD.findall("""
    a about after also always am an and any anyone are as at be been between but by can could did
    do does doesn don for from has have how i if in into is it its just me my of on or our s should
    so some t than that the their then there these they this to us vs was we were what when where
    which while why will with would you your
    bug doc docs document documentation due example feature find help idea issue know like manual
    need please possible problem question reason solution support use used using want way
    etcd etcdctl etcdserver trioetcd v3
    """)
)
# Words that users of etcd say, and the manual's words for the same thing.
_SYNONYMS = {
    "node server instance": "member",
    "etcdutl": "util",
    "db boltdb bbolt": "database",
    "storage": "database quota",
    "wal": "log",
    "dir directory folder": "directory prefix",
    "ls": "list",
    "ssl https x509": "tls certificate",
    "cert": "certificate",
    "auth rbac login": "authentication",
    "username": "user",
    "acl": "permission",
    "ttl": "lease expire",
    "keepalive refresh rotate": "renew",
    "watcher": "watch",
    "notification notify": "event watch",
    "txn cas": "transaction",
    "mutex": "lock",
    "campaign": "election leader",
    "rev": "revision",
    "historical previous past": "history earlier",
    "defrag": "defragment",
    "k8s": "kubernetes",
    "docker": "container",
    "ip addr hostname": "address",
    "dial": "connect",
    "http rest": "json curl",
    "config configure option": "setting flag",
    "max maximum many": "limit maximum",
    "ram oom": "memory",
    "big huge larger": "large",
    "increase": "grow raise",
    "grow": "fill",
    "reduce shrink": "shrink compact",
    "latency": "slow",
    "throughput benchmark": "performance",
    "corrupt broken": "damaged",
    "repair fix": "recover",
    "restart reboot": "stop start",
    "poweroff outage": "power crash",
    "forget forgot": "lost",
    "quorum half": "majority",
    "leadership master": "leader",
    "transfer": "move change",
    "migrate": "move",
    "replication": "mirror replica",
    "regex glob": "search wildcard",
    "clear remove": "delete",
    "setup deploy": "install",
    "datacenter dc region": "site",
    "stale consistency": "linearizable serializable",
    "unable cannot failure": "fail",
}


def terms_of(text: str) -> list[str]:
    """The terms of a text, in order."""
    text = _INNER_CAPITAL.sub(" ", _VERSION_OR_ADDRESS.sub(" ", text)).lower()
    words = _WORD.findall(text.replace("back up", "backup"))
    return [_stem(word) for word in words if word not in _FILLERS]


def synonyms_of(term: str) -> list[str]:
    """The other terms that the manual may have in place of this one."""
    found = (ours for theirs, ours in _SYNONYMS.items() if term in terms_of(theirs))
    return [one for one in terms_of(" ".join(found)) if one != term]


@cache
def _stem(word: str) -> str:
    for ending in _ENDINGS:
        word = ending.sub("", word)
    return _DOUBLED_END.sub(r"\1", word)
