"""The API of python-etcd3 0.12 and of its main branch, on top of `trioetcd.blocking`.

    from trioetcd.compat import etcd3

    client = etcd3.client("127.0.0.1", 2379)
    value, metadata = client.get("greeting")

Modules, classes and parameters have python-etcd3's names, because programs use them.
`trioetcd manual compat` lists the differences.
"""

import sys
import warnings
from types import ModuleType

from trioetcd.compat.etcd3 import (
    etcdrpc,
    events,
    exceptions,
    leases,
    locks,
    members,
    transactions,
    utils,
    watch,
)

# As in python-etcd3, the function `client` hides the module of the same name.
from trioetcd.compat.etcd3.client import Etcd3Client, MultiEndpointEtcd3Client, client
from trioetcd.compat.etcd3.endpoints import Endpoint
from trioetcd.compat.etcd3.exceptions import Etcd3Exception
from trioetcd.compat.etcd3.leases import Lease
from trioetcd.compat.etcd3.locks import Lock
from trioetcd.compat.etcd3.members import Member
from trioetcd.compat.etcd3.transactions import Transactions

__version__ = "0.12.0"  # of the API

__all__ = [
    "Endpoint",
    "Etcd3Client",
    "Etcd3Exception",
    "Lease",
    "Lock",
    "Member",
    "MultiEndpointEtcd3Client",
    "Transactions",
    "client",
    "etcdrpc",
    "events",
    "exceptions",
    "install",
    "leases",
    "locks",
    "members",
    "transactions",
    "utils",
    "watch",
]


def install() -> None:
    """Make `import etcd3` and its submodules resolve to this package, in this process.

    Call it before importing the libraries that use python-etcd3.  It warns if python-etcd3 has
    been imported already, because the modules that have done so continue to use it.
    """
    if sys.modules.get("etcd3") not in (None, sys.modules[__name__]):
        message = "modules that have already imported etcd3 keep it: call install() before them"
        warnings.warn(message, RuntimeWarning, stacklevel=2)
    for name, module in sys.modules.copy().items():
        if f"{name}.".startswith(f"{__name__}."):
            _alias(module, "etcd3" + name.removeprefix(__name__))


def _alias(module: ModuleType, name: str) -> None:
    """Register a module under another name.  Its classes take that name too, for their `repr`."""
    sys.modules[name] = module
    for value in vars(module).values():
        if isinstance(value, type) and value.__module__ == module.__name__:
            value.__module__ = name
