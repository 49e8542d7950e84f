"""A kubelet runs the chart through an upgrade, a lost volume, scaling and a restore."""

import json

from tests.machines import manual, node
from tests.machines.lab import Lab
from tests.machines.machine import Machine
from tests.machines.podman import REPOSITORY
from tests.machines.processes import CommandFailed, report
from tests.machines.release import PAUSE_SECONDS, Release, Writer
from tests.polling import assert_in_time

PAGE = "kubernetes.md"
SMALL_REQUEST = "200m"  # of CPU, so that six members fit on two cores


def run(lab: Lab) -> None:
    with lab.machines(1) as [machine]:
        node.start(lab, machine, ["source", "release"])
        release = Release(machine)
        _install(release)
        _check_helm_test(release)
        release.uninstall()
        keys = _upgrade_from_last_release(release)
        _lose_a_volume(release, keys)
        _scale(release, keys)
        _restore(release, keys)
        _apply_plain_manifest(machine)


def _install(release: Release) -> None:
    machine = release.machine
    machine.shell(f"export REPOSITORY={REPOSITORY} TAG=source")
    *steps, put = manual.commands(PAGE, "helm install etcd ")
    machine.shell("\n".join(steps))
    assert "OK" in machine.shell(put, release.password)


def _check_helm_test(release: Release) -> None:
    """The test leaves no key behind, fails if it cannot write, and works with certificates."""
    report("helm test")
    machine = release.machine
    assert release.keys(0) == {"greeting"}
    release.etcdctl("user passwd root --interactive=false", stdin="other\n")
    try:
        machine.shell("helm test etcd")
    except CommandFailed:
        assert "authentication failed" in machine.shell("kubectl logs etcd-test")
    else:
        raise AssertionError("helm test has passed with a wrong password")
    release.uninstall()
    release.upgrade("replicaCount=1,tls.client.enabled=true,tls.client.requireCertificate=true")
    assert "and read" in machine.shell("helm test etcd --logs")


def _upgrade_from_last_release(release: Release) -> set[str]:
    """Return the keys that were written during the upgrade."""
    report("Installing the last release")
    _create_backup_claims(release.machine)
    values = f"resources.requests.cpu={SMALL_REQUEST},backup.existingClaim=backup"
    release.upgrade(values, tree="release")
    writer, before = Writer(release.machine), release.addresses()
    pauses: list[float] = []
    with writer.measuring("Upgrade from the last release", pauses):
        release.upgrade()
    assert release.addresses().isdisjoint(before)
    keys = writer.stop()
    assert all(release.keys(pod) >= keys for pod in range(3))
    assert_in_time(max(pauses) <= PAUSE_SECONDS, f"the writes have paused for {max(pauses):.1f} s")
    return keys


def _create_backup_claims(machine: Machine) -> None:
    spec = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": spec}
    node.apply(machine, *({**claim, "metadata": {"name": name}} for name in ("backup", "backup2")))


def _lose_a_volume(release: Release, keys: set[str]) -> None:
    machine, voters = release.machine, release.voters()
    volume = "kubectl get pvc data-etcd-1 -o jsonpath='{.spec.volumeName}'"
    lost = machine.shell(volume)
    machine.shell("\n".join(manual.commands(PAGE, "delete pvc/data-etcd-1")))
    machine.until("kubectl wait --for=condition=Ready pod/etcd-1")
    assert machine.shell(volume) != lost
    assert release.keys(1) >= keys
    assert release.voters() == voters


def _scale(release: Release, keys: set[str]) -> None:
    report("Scaling to five members")
    machine, voters, addresses = release.machine, release.voters(), release.addresses()
    release.upgrade("replicaCount=5")
    assert len(release.voters()) == 5
    assert release.keys(4) >= keys
    for command in manual.commands(PAGE, "removedMembers="):
        machine.until(command, release.password)  # the page says to repeat a refused removal
    release.wait()
    assert (release.voters(), release.addresses()) == (voters, addresses)


def _restore(release: Release, keys: set[str]) -> None:
    machine = release.machine
    revision = json.loads(release.etcdctl("put last write -w json"))["header"]["revision"]
    listing = "kubectl exec etcd-0 -- etcdutl backup list /backup/archive"
    machine.until(f"{listing} | grep ' to {revision},'")
    values = {
        "image": {"repository": REPOSITORY, "tag": "source"},
        "resources": {"requests": {"cpu": SMALL_REQUEST}},
    }
    machine.write("my-values.yaml", json.dumps(values))
    script = "\n".join(manual.commands(PAGE, "restore.enabled=true"))
    # Claims take the place of the page's buckets.
    machine.shell(script.replace("bucket=s3://my-bucket/etcd", "existingClaim=backup"))
    restored = Release(machine, "etcd2")
    assert len(restored.voters()) == 3
    assert restored.keys(2) == release.keys(0) >= keys | {"last"}
    machine.shell("helm test etcd2")
    restored.uninstall()
    release.uninstall()


def _apply_plain_manifest(machine: Machine) -> None:
    manifest = "deploy/kubernetes/statefulset.yaml"
    machine.shell(f"sed -i 's|image: .*|image: {REPOSITORY}:source|' {manifest}")
    *steps, put = manual.commands(PAGE, f"kubectl apply -f {manifest}")
    machine.shell("\n".join(steps))
    password = Release(machine).password
    assert "OK" in machine.shell(put, password)
    flags = f"--endpoints=http://etcd-client:2379 --user=root:{password}"
    read = f"kubectl exec etcd-1 -- etcdctl {flags} get greeting"
    assert machine.until(read) == "greeting\nhello\n"
