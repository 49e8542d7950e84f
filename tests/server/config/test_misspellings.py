"""Which variables count as misspelt settings."""

import pytest

from trioetcd.server.config.flag import variable
from trioetcd.server.config.flags import BY_NAME
from trioetcd.server.config.misspellings import misspelt_variables


@pytest.mark.parametrize(
    ("name", "meant"),
    [
        ("ETCD_QUOTA_BACKEND_BYTE", "ETCD_QUOTA_BACKEND_BYTES"),
        ("ETCD_BACKEND_QUOTA_BYTES", "ETCD_QUOTA_BACKEND_BYTES"),
        ("ETCD_AUTOCOMPACTION_RETENTION", "ETCD_AUTO_COMPACTION_RETENTION"),
        ("ETCD_NAEM", "ETCD_NAME"),
        ("ETCD_BACKUP_TOO", "ETCD_BACKUP_TO"),
        ("etcd_max_txn_ops", "ETCD_MAX_TXN_OPS"),
        ("ETCD_max-txn-ops", "ETCD_MAX_TXN_OPS"),
        ("ECTD_MAX_TXN_OPS", "ETCD_MAX_TXN_OPS"),
        ("TRIOETCD_BACKUP_TO", "ETCD_BACKUP_TO"),
        ("ETCD_ROOT_PASWORD", "ETCD_ROOT_PASSWORD"),
        ("ETCD_SOCKET_REUS_PORT", "ETCD_SOCKET_REUSE_PORT"),
        ("ETCD_PRIVATE_PEER_NETWORK", "TRIOETCD_PRIVATE_PEER_NETWORK"),
    ],
)
def test_a_name_that_is_nearly_right_is_found(name, meant):
    assert misspelt_variables({name: "value"}) == {name: meant}
    assert misspelt_variables({name: ""}) == {}


def test_the_variables_of_any_service_are_not_misspelt():
    services = {"ETCD", "TRIOETCD", "ETCD_HEADLESS", "ETCD_CLIENT", "ETCD_DISCOVERY"}
    environment = {}
    for service in services | {variable(name) for name in BY_NAME if "discovery" in name}:
        environment[f"{service}_PORT"] = "tcp://10.0.0.1:2379"
        for end in ("SERVICE_HOST", "SERVICE_PORT", "SERVICE_PORT_CLIENT", "PORT_2379_TCP"):
            environment[f"{service}_{end}"] = "value"
        for end in ("ADDR", "PORT", "PROTO"):
            environment[f"{service}_PORT_2379_TCP_{end}"] = "value"
    assert misspelt_variables(environment) == {}


def test_settings_and_the_variables_of_other_tools_are_not_misspelt():
    others = (
        "ETCD_ROOT_PASSWORD ETCD_VERSION ETCD_VER ETCD_UNSUPPORTED_ARCH ETCD_ON_K8S ETCD_HOST "
        "ETCD_ENDPOINTS ETCD_URL ETCD_OPTS ETCD_USER ETCD_PASSWORD ETCD_CLUSTER_DOMAIN ETCD_IMAGE "
        "ETCD_DISASTER_RECOVERY ETCD_START_FROM_SNAPSHOT ETCD_SNAPSHOTS_DIR ETCD_CLIENT_PORT "
        "ETCD_PEER_PORT ETCD_METRICS_PORT ETCD_PEER_URLS ETCD_CLIENT_URLS ETCD_BIN_DIR "
        "ETCD_LOCK_KEY ETCDCTL_DEBUG ETCDCTL_DISCOVERY_SRV TRIOETCD_VERSION NAME DATA_DIR "
        "TRIOETCD_PRIVATE_PEER_NETWORK"
    )
    names = [*others.split(), *map(variable, BY_NAME)]
    assert misspelt_variables(dict.fromkeys(names, "value")) == {}
