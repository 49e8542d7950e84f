"""Fixtures for the tests that need torch.  Collecting the tests does not import it."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.prerequisites import require_module


@pytest.fixture
def rendezvous():
    return require_module("torch.distributed.elastic.rendezvous")


@pytest.fixture
def threads():
    pool = ThreadPoolExecutor(64)
    yield pool
    pool.shutdown(wait=False)


@pytest.fixture
def create(rendezvous):
    """A function that creates a handler as torchrun does."""
    handlers = []

    def create(endpoint, nodes=(1, 1), **config):
        parameters = rendezvous.RendezvousParameters(
            "etcd-v3", endpoint, "job", *nodes, "127.0.0.1", **{"join_timeout": 120, **config}
        )
        handler = rendezvous.registry.get_rendezvous_handler(parameters)
        handlers.append(handler)
        return handler

    yield create
    for handler in handlers:
        handler._heartbeat.close()
