"""Releases of pyOpenSSL that we have not tested are used through their public methods.

The tests of the engine run with both kinds of buffers.
"""

import subprocess
import sys

import pytest
from OpenSSL import SSL

from trioetcd.wire.tls.records import NEWEST_TESTED, clear_errors_publicly, is_tested

MAJOR, MINOR = NEWEST_TESTED


@pytest.mark.parametrize(
    ("version", "expected"),
    [
        ("24.3.0", True),
        (f"{MAJOR}.{MINOR}.9", True),
        (f"{MAJOR}.{MINOR + 1}.0", False),
        (f"{MAJOR}.{MINOR + 10}.0.dev0", False),
        (f"{MAJOR + 1}.0", False),
        (f"{MAJOR + 1}", False),
        (f"{MAJOR}.{MINOR + 1}rc1", False),
    ],
)
def test_only_releases_up_to_the_tested_one_count_as_tested(version, expected):
    assert is_tested(version) == expected


def test_a_public_call_empties_the_queue_of_errors():
    context = SSL.Context(SSL.TLS_METHOD)
    SSL._lib.SSL_CTX_check_private_key(context._context)
    assert SSL._lib.ERR_peek_error()
    clear_errors_publicly()
    assert not SSL._lib.ERR_peek_error()


@pytest.mark.slow
def test_an_untested_release_does_not_load_the_adapter():
    program = (
        "import sys, OpenSSL; OpenSSL.__version__ = '99.0.0'\n"
        "import trioetcd.wire.tls.endpoint\n"
        "assert 'trioetcd.wire.tls.pyopenssl_adapter' not in sys.modules"
    )
    subprocess.run([sys.executable, "-c", program], check=True)
