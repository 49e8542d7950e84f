"""Turns a machine into a Kubernetes cluster of one node, with containerd, kube-proxy and CoreDNS.

The control plane runs as services of systemd, because its images would need a registry.
"""

import json
from collections.abc import Sequence

from tests.machines import podman
from tests.machines.lab import Lab
from tests.machines.machine import Machine
from tests.machines.processes import report

DNS_CACHE_SECONDS = 30  # as kubeadm has set it up for years
PODS, SERVICES = "10.244.0.0/24", "10.96.0.0/16"
VOLUMES = 30  # each is used only once
PKI = "/etc/kubernetes/pki"
ADMIN = "/etc/kubernetes/super-admin.conf"
# The kubelet exits unless it finds these values or can set them, which would affect the host.
KUBELET_SYSCTLS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}
CONTAINERD = """
version = 2
disabled_plugins = ["io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:latest"
restrict_oom_score_adj = true  # lowering the score needs CAP_SYS_RESOURCE
disable_apparmor = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "/etc/cni/pods"}
"""
COREFILE = """
cluster.local in-addr.arpa {{
    bind {address}
    kubernetes cluster.local in-addr.arpa {{
        kubeconfig {kubeconfig}
        ttl {seconds}
    }}
    cache {seconds}
}}
. {{
    bind {address}
    template ANY ANY {{
        rcode NXDOMAIN
    }}
}}
"""


def start(lab: Lab, machine: Machine, trees: Sequence[str]) -> None:
    """Start Kubernetes, with the images of these folders of /share."""
    archives = [podman.archive(lab, machine, tree) for tree in trees]
    report("Starting Kubernetes")
    lab.add("kubernetes", lab.cache.kubernetes())
    _start_containerd(machine, archives)
    _start_control_plane(machine)
    _start_kubelet(machine)
    _start_network(machine)
    _create_volumes(machine)
    machine.until("kubectl get serviceaccount default")
    machine.until(f"kubectl wait --for=condition=Ready node/{machine.name}")


def apply(machine: Machine, *resources: object) -> None:
    listing = {"apiVersion": "v1", "kind": "List", "items": resources}
    machine.shell("kubectl apply -f -", json.dumps(listing))


def _service(machine: Machine, *command: str) -> None:
    options = "--property=Restart=always --property=RestartSec=3 --setenv=PATH"
    machine.shell(f"systemd-run --unit=node-{command[0]} {options} {' '.join(command)}")


def _start_containerd(machine: Machine, archives: Sequence[str]) -> None:
    addresses = {"type": "host-local", "subnet": PODS, "routes": [{"dst": "10.0.0.0/8"}]}
    network = {
        "cniVersion": "0.4.0",
        "name": "pods",
        "plugins": [{"type": "ptp", "ipam": addresses}],
    }
    machine.write("/etc/cni/pods/pods.conflist", json.dumps(network))
    machine.write("/etc/containerd/config.toml", CONTAINERD)
    _service(machine, "containerd")
    machine.until("ctr version")
    podman.configure(machine)
    machine.shell("""
        tar -ch -C /usr/bin catatonit |
            podman import --change 'ENTRYPOINT ["/catatonit", "-P"]' - localhost/pause
        podman save localhost/pause | ctr --namespace=k8s.io images import -
    """)
    for archive in archives:
        machine.shell(f"ctr --namespace=k8s.io images import {archive}")


def _start_control_plane(machine: Machine) -> None:
    version = machine.shell("kubeadm version --output=short").strip()
    settings = f"""\
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {{advertiseAddress: {machine.address}}}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: {version}
encryptionAlgorithm: ECDSA-P256
"""
    machine.write("/etc/kubernetes/kubeadm.yaml", settings)
    machine.shell(f"""
        kubeadm init phase certs all --config /etc/kubernetes/kubeadm.yaml
        kubeadm init phase kubeconfig all --config /etc/kubernetes/kubeadm.yaml
        install -D -m 600 {ADMIN} ~/.kube/config
    """)
    _service(machine, "etcd", "--data-dir=/var/lib/control-plane", "--unsafe-no-fsync")
    _service(
        machine,
        "kube-apiserver",
        f"--advertise-address={machine.address}",
        f"--service-cluster-ip-range={SERVICES}",
        "--etcd-servers=http://127.0.0.1:2379",
        f"--client-ca-file={PKI}/ca.crt",
        f"--tls-cert-file={PKI}/apiserver.crt",
        f"--tls-private-key-file={PKI}/apiserver.key",
        f"--kubelet-client-certificate={PKI}/apiserver-kubelet-client.crt",
        f"--kubelet-client-key={PKI}/apiserver-kubelet-client.key",
        "--service-account-issuer=test",
        f"--service-account-key-file={PKI}/sa.pub",
        f"--service-account-signing-key-file={PKI}/sa.key",
    )
    machine.until("kubectl get --raw /readyz")
    alone = (f"--kubeconfig={ADMIN}", "--leader-elect=false", "--secure-port=0")
    _service(machine, "kube-controller-manager", *alone, f"--root-ca-file={PKI}/ca.crt")
    _service(machine, "kube-scheduler", *alone)
    machine.shell("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")


def _start_kubelet(machine: Machine) -> None:
    for name, value in KUBELET_SYSCTLS.items():
        machine.write(f"/run/sysctls/{name}", f"{value}\n")
        machine.shell(f"mount --bind /run/sysctls/{name} /proc/sys/{name}")
    machine.shell("ln -sf null /dev/kmsg")  # the kubelet insists on this file
    settings = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "cgroupDriver": "cgroupfs",
        "oomScoreAdj": 0,
        "failSwapOn": False,
        "clusterDNS": [machine.address],
        "clusterDomain": "cluster.local",
        "imageGCHighThresholdPercent": 100,
        "evictionHard": {"nodefs.available": "1Gi"},
        "authentication": {"x509": {"clientCAFile": f"{PKI}/ca.crt"}},
    }
    machine.write("/etc/kubernetes/kubelet.json", json.dumps(settings))
    _service(
        machine,
        "kubelet",
        "--config=/etc/kubernetes/kubelet.json",
        "--kubeconfig=/etc/kubernetes/kubelet.conf",
        f"--node-ip={machine.address}",
    )


def _start_network(machine: Machine) -> None:
    machine.shell(f"""
        sysctl -w net.ipv4.ip_forward=1
        ip route add {SERVICES} dev eth0
        ip route add blackhole {PODS}  # the address of a deleted pod is silent
    """)
    _service(
        machine,
        "kube-proxy",
        f"--kubeconfig={ADMIN}",
        f"--cluster-cidr={PODS}",
        # These zeros leave the kernel's settings as they are.
        "--oom-score-adj=0",
        "--conntrack-max-per-core=0",
        "--conntrack-tcp-timeout-established=0",
        "--conntrack-tcp-timeout-close-wait=0",
    )
    corefile = COREFILE.format(address=machine.address, kubeconfig=ADMIN, seconds=DNS_CACHE_SECONDS)
    machine.write("/etc/kubernetes/Corefile", corefile)
    _service(machine, "coredns", "-conf=/etc/kubernetes/Corefile")


def _create_volumes(machine: Machine) -> None:
    """Offer empty local volumes that belong to root, like those of a storage driver."""
    is_default = {"storageclass.kubernetes.io/is-default-class": "true"}
    storage_class = {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": "local", "annotations": is_default},
        "provisioner": "kubernetes.io/no-provisioner",
        "volumeBindingMode": "WaitForFirstConsumer",
    }
    here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [machine.name]}
    spec = {
        "storageClassName": "local",
        "capacity": {"storage": "8Gi"},
        "accessModes": ["ReadWriteOnce", "ReadWriteMany"],
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
    }
    volumes = [
        {
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {"name": f"volume-{number}"},
            "spec": {**spec, "local": {"path": f"/var/volumes/{number}"}},
        }
        for number in range(1, VOLUMES + 1)
    ]
    machine.shell(f"mkdir -p /var/volumes/{{1..{VOLUMES}}}/lost+found")
    apply(machine, storage_class, *volumes)
