"""Finds environment variables that were probably meant as settings, and so have no effect.

Many other variables begin with ETCD_, so only a name that is close to a setting's counts.  Values
are never returned, because they may be secrets.  Pure.
"""

import re
from collections.abc import Mapping

from trioetcd.server.config.flag import variable
from trioetcd.server.config.flags import BY_NAME
from trioetcd.server.config.peer_access import PRIVATE_NETWORK
from trioetcd.server.config.sources import NOT_FLAGS, ROOT_PASSWORD

MIN_SIMILARITY = 0.83  # difflib's ratio: about one wrong letter in six
_PREFIXED = re.compile(r"(?:TRIO)?[ETCD]{3,4}_(\w+)", re.ASCII)
# For each service, Kubernetes and Docker set these variables, and others whose value is an address.
_OF_SERVICE = re.compile(r".*_(SERVICE_HOST|SERVICE_PORT(_.+)?|PORT_\d+_(TCP|UDP|SCTP)(_.+)?)")
_SERVICE_ADDRESS = ("tcp://", "udp://", "sctp://")


def misspelt_variables(environment: Mapping[str, str]) -> dict[str, str]:
    """The names of such variables, each with the name that it resembles."""
    known = {*map(variable, BY_NAME), *NOT_FLAGS, PRIVATE_NETWORK}
    found = {}
    for name, value in sorted(environment.items()):
        prefixed = _PREFIXED.fullmatch(name.upper().replace("-", "_"))
        is_candidate = value and name not in known and not _is_of_service(name, value)
        if prefixed and is_candidate and (meant := _meant(prefixed[1])):
            found[name] = meant
    return found


def _is_of_service(name: str, value: str) -> bool:
    is_address = name.endswith("_PORT") and value.startswith(_SERVICE_ADDRESS)
    return is_address or bool(_OF_SERVICE.fullmatch(name))


def _meant(words: str) -> str:
    """The variable that resembles a name without its prefix; empty if there is none."""
    from difflib import get_close_matches  # most members start without such variables

    effective = (name for name, flag in BY_NAME.items() if not flag.ignored and name != "version")
    names = (*map(variable, effective), ROOT_PASSWORD, PRIVATE_NETWORK)
    by_words = {name.partition("_")[2]: name for name in names}
    swapped = [one for one in by_words if sorted(one) == sorted(words)]  # letters, or whole words
    similar = swapped or get_close_matches(words, by_words, 1, MIN_SIMILARITY)
    return by_words[similar[0]] if similar else ""
