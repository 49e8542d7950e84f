"""Simulated Kubernetes nodes, for a control plane without kubemark, which is rarely packaged.

The nodes report that they are ready, mark their pods as running, and remove the deleted pods.
"""

import json
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from http.client import HTTPException
from typing import Any

POLL_SECONDS = 0.5
NODES = "/api/v1/nodes"
CAPACITY = {"cpu": "1", "memory": "4Gi", "pods": "110"}
READY = {"type": "Ready", "status": "True"}

# Sends a request with a path, a body and a method to the API server, and returns the response.
type Request = Callable[[str, dict[str, Any] | None, str], bytes]


def run_nodes(request: Request, names: Sequence[str], stopped: threading.Event) -> None:
    """Do the work of the nodes' kubelets until `stopped` is set."""
    while not stopped.wait(POLL_SECONDS):
        # The API server or etcd may be down.  The next round does what is left.
        with suppress(OSError, HTTPException):
            _report_nodes(request, names)
            for pod in _list(request, "/api/v1/pods"):
                if pod["spec"].get("nodeName") in names:
                    _sync_pod(request, pod)


def _list(request: Request, path: str) -> list[dict[str, Any]]:
    items: list[dict[str, Any]] = json.loads(request(path, None, "GET"))["items"]
    return items


def _report_nodes(request: Request, names: Sequence[str]) -> None:
    registered = {node["metadata"]["name"] for node in _list(request, NODES)}
    heartbeat = {**READY, "lastHeartbeatTime": datetime.now(UTC).isoformat(timespec="seconds")}
    status = {"capacity": CAPACITY, "allocatable": CAPACITY, "conditions": [heartbeat]}
    for name in names:
        if name not in registered:
            request(NODES, {"metadata": {"name": name}}, "POST")
        request(f"{NODES}/{name}/status", {"status": status}, "PATCH")


def _sync_pod(request: Request, pod: dict[str, Any]) -> None:
    path = "/api/v1/namespaces/{namespace}/pods/{name}".format_map(pod["metadata"])
    conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", [])}
    if "deletionTimestamp" in pod["metadata"]:
        request(f"{path}?gracePeriodSeconds=0", None, "DELETE")
    elif conditions.get("Ready") != "True":
        request(f"{path}/status", {"status": {"phase": "Running", "conditions": [READY]}}, "PATCH")
