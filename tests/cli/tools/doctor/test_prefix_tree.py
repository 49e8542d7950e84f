"""The prefixes that `doctor` and `reclaim` name are those where the bytes are."""

import pytest
import trio

from tests.cli.ctl.terminal import open_terminal, say
from trioetcd.actors.mvcc.usage import KeyUsage
from trioetcd.cli.tools.doctor.prefix_tree import PrefixTree

KUBERNETES = {"compact_rev_key": 1, "/registry/apiregistration.k8s.io/apiservices/v1.": 5}


@pytest.mark.parametrize(
    ("sizes", "largest"),
    [
        ({**KUBERNETES, "/registry/secrets/ci/s#": 100}, "/registry/secrets/ci/"),
        ({**KUBERNETES, "/registry/pods/team#/web": 100}, "/registry/pods/"),
        ({**KUBERNETES, "/registry/example.com/runs/ci/r#": 100}, "/registry/example.com/runs/ci/"),
        ({**KUBERNETES, "/registry/kind#/a": 99, "/registry/pods/#": 9}, "/registry/pods/"),
        (
            {"/own/prefix/pods/#/a": 40, "/own/prefix/x/#": 30, "/own/prefix/y/#": 30},
            "/own/prefix/pods/",
        ),
        ({"app/users/#": 1, "app/blob": 1000}, "app/blob"),
        ({"a/b/#": 85, "a/b/c/#": 15, "a/d": 1}, "a/b/"),
        ({"a/b/#": 100, "c": 1}, "a/"),
        ({"#": 100, "app/a": 1}, ""),
    ],
)
def test_the_largest_prefix_is_as_deep_as_its_bytes(sizes: dict[str, int], largest: str):
    """A name with `#` stands for a hundred keys."""
    keys = {name.replace("#", str(n)): size for name, size in sizes.items() for n in range(100)}
    tree = PrefixTree()
    tree.add(KeyUsage(key.encode(), keys[key], 0, 0) for key in sorted(keys))
    found = tree.largest_prefixes()
    assert found[0].name == largest.encode()
    for prefix in found:
        within = [size for key, size in keys.items() if key.encode().startswith(prefix.name)]
        assert (prefix.keys, prefix.live_bytes) == (len(within), sum(within))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("prefix", "value", "tool"),
    [
        ("/kubernetes.io/widgets/", "k8s\0", "kubectl"),
        ("/registry/example.com/runs/", '{"apiVersion": "v1", "kind": "Run"}', "kubectl"),
        ("/registry/leases/", "k8s:enc:aescbc:", "kubectl"),
        ("/registry/services/", "10.0.0.1", "ctl del"),
        ("manifests/", '{"apiVersion": "v1", "kind": "Pod"}', "ctl del"),
    ],
)
async def test_only_kubernetes_keys_are_left_to_kubectl(prefix, value, tool, autojump_clock):
    async with open_terminal(quota_bytes=2 << 20) as terminal:
        for number in range(20):
            await say(terminal, "put", f"{prefix}{number}", value + " " * 200_000)
        await trio.sleep(2)  # the size and the quota count only what has been committed
        said = (await terminal.run("reclaim")).err
    assert f'"{prefix}": ' in said
    assert [one for one in ("kubectl", "ctl del") if one in said] == [tool]
