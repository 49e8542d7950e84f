"""The scenarios, by names such as `talos.change_address`.

Each module names the source files of its manager.  Its public coroutines are its scenarios.
"""

import inspect
from collections.abc import Awaitable, Callable

from tests.managers.cluster import Cluster
from tests.managers.scenarios import (
    bitnami,
    etcd_guide,
    etcd_operator,
    gardener,
    k3s,
    kubeadm,
    kubespray,
    openshift,
    talos,
)

type Scenario = Callable[[Cluster], Awaitable[None]]

_MODULES = kubeadm, k3s, talos, gardener, kubespray, etcd_operator, openshift, bitnami, etcd_guide
SCENARIOS: dict[str, Scenario] = {
    f"{module.__name__.rpartition('.')[2]}.{name}": function
    for module in _MODULES
    for name, function in vars(module).items()
    if inspect.iscoroutinefunction(function) and not name.startswith("_")
}


def schemes_of(name: str) -> tuple[str, ...]:
    """The schemes with which a scenario can begin."""
    return ("http",) if "turn_tls_on" in name else ("http", "https")
