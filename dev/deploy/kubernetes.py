"""A Kubernetes cluster of plain processes, with one kubeconfig."""

import json
from pathlib import Path

import image
from machine import Machine

# The first node also has the control plane, the name server and the client, so it never fails.
ZONES = {1: "eu-1a", 2: "eu-1b", 3: "eu-1c", 4: "eu-1a"}
FIRST = "10.0.0.1"
SERVICES = "10.96.0.0/12"
PKI = "/etc/kubernetes/pki"
KUBECONFIG = "/work/kubeconfig"
# A volume is never used twice.
VOLUMES_PER_NODE = 8

CONTAINERD = """version = 2
root = "/data/containerd"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "registry.example/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
disable_hugetlb_controller = true
cni.bin_dir = "/usr/lib/cni"
"""

KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "featureGates": {"KubeletInUserNamespace": True},
    "authentication": {"x509": {"clientCAFile": "/work/ca.crt"}},
    "cgroupDriver": "cgroupfs",
    "clusterDNS": [FIRST],
    "clusterDomain": "cluster.local",
    "resolvConf": "",
    "failSwapOn": False,
    # The disk is the host's, however full that is.
    "localStorageCapacityIsolation": False,
    "imageGCHighThresholdPercent": 100,
    "evictionHard": {"memory.available": "100Mi"},
}

COREFILE = f""". {{
    kubernetes cluster.local {{
        kubeconfig {KUBECONFIG} kubernetes-super-admin@kubernetes
    }}
    cache 30
}}
"""


def save_images(lab: Path) -> None:
    """Docker gets a machine of its own, because it changes the packet filter."""
    builder = image.build_the_images(lab)
    builder.run("""version() { docker run --rm $1 neokv --version | awk '{ print $2; exit }'; }
        for it in neokv neokv:previous; do docker tag $it registry.example/neokv:$(version $it); done
        docker import --change 'CMD ["/usr/bin/sleep", "infinity"]' base.tar registry.example/pause:1
        docker save -o images.tar registry.example/neokv registry.example/pause""")
    builder.vanish()


def start_control_plane(first: Machine) -> None:
    init = f"--kubernetes-version 1.34.3 --apiserver-advertise-address {FIRST}"
    first.run(f"""kubeadm init phase certs all {init}
        kubeadm init phase kubeconfig super-admin {init}
        cp /etc/kubernetes/super-admin.conf {KUBECONFIG}; cp {PKI}/ca.crt /work""")
    first.daemon("etcd --data-dir /dev/shm/etcd")
    first.daemon(f"""kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address {FIRST}
        --service-cluster-ip-range {SERVICES} --kubelet-preferred-address-types InternalIP
        --client-ca-file {PKI}/ca.crt --authorization-mode RBAC
        --tls-cert-file {PKI}/apiserver.crt --tls-private-key-file {PKI}/apiserver.key
        --kubelet-client-certificate {PKI}/apiserver-kubelet-client.crt
        --kubelet-client-key {PKI}/apiserver-kubelet-client.key
        --service-account-issuer https://kubernetes --service-account-key-file {PKI}/sa.pub
        --service-account-signing-key-file {PKI}/sa.key""")
    first.until("kubectl get --raw /readyz", "ok")
    first.daemon(f"""kube-controller-manager --kubeconfig {KUBECONFIG} --leader-elect=false
        --root-ca-file {PKI}/ca.crt""")
    first.daemon(f"kube-scheduler --kubeconfig {KUBECONFIG} --leader-elect=false")
    first.daemon(f"""kube-proxy --kubeconfig {KUBECONFIG} --cluster-cidr 10.244.0.0/16
        --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0
        --conntrack-tcp-timeout-close-wait 0""")
    first.write("/etc/Corefile", COREFILE)
    first.daemon("coredns -conf /etc/Corefile")
    first.write("/etc/resolv.conf", f"nameserver {FIRST}\nsearch default.svc.cluster.local\n")
    first.run("""kubectl create clusterrolebinding kubelets --clusterrole system:kubelet-api-admin \
            --user kube-apiserver-kubelet-client
        kubectl label namespace default pod-security.kubernetes.io/enforce=restricted""")


def start_node(node: Machine) -> None:
    """Starts its network, container runtime and kubelet, after each boot."""
    for other in ZONES.keys() - {node.number}:
        node.run(f"ip route add 10.244.{other}.0/24 via 10.0.0.{other}")
    node.run(f"ip route add {SERVICES} dev eth0; echo 1 >/proc/sys/net/ipv4/ip_forward")
    ipam = {"type": "host-local", "subnet": f"10.244.{node.number}.0/24"}
    bridge = {"type": "bridge", "bridge": "pods", "isDefaultGateway": True, "ipam": ipam}
    network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]}
    node.write("/etc/cni/net.d/pods.conflist", json.dumps(network))
    node.write("/etc/containerd/config.toml", CONTAINERD)
    node.write("/etc/kubelet.json", json.dumps(KUBELET))
    node.daemon("containerd")
    node.until("ctr version")
    if node.boots == 1:
        node.run("ctr -n k8s.io images import images.tar")
    node.daemon(f"""kubelet --config /etc/kubelet.json --kubeconfig {KUBECONFIG}
        --node-ip {node.address} --root-dir /data/kubelet
        --node-labels topology.kubernetes.io/zone={ZONES[node.number]}""")


def volume(node: Machine, number: int) -> dict[str, object]:
    host = {"key": "kubernetes.io/hostname", "operator": "In", "values": [node.name]}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": f"{node.name}-{number}"},
        "spec": {
            "capacity": {"storage": "50Gi"},
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": "local",
            "local": {"path": f"/data/volumes/{number}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}},
        },
    }


def create_volumes(nodes: list[Machine]) -> None:
    is_default = {"storageclass.kubernetes.io/is-default-class": "true"}
    items: list[dict[str, object]] = [{
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": "local", "annotations": is_default},
        "provisioner": "kubernetes.io/no-provisioner",
        "volumeBindingMode": "WaitForFirstConsumer",
    }]
    for node in nodes:
        node.run(f"mkdir -p /data/volumes/{{1..{VOLUMES_PER_NODE}}}")
        items += [volume(node, number + 1) for number in range(VOLUMES_PER_NODE)]
    objects = {"apiVersion": "v1", "kind": "List", "items": items}
    nodes[0].run("kubectl create -f -", stdin=json.dumps(objects))


def start(lab: Path) -> list[Machine]:
    """Starts the cluster, with the images of both releases, and returns its nodes."""
    save_images(lab)
    nodes = [Machine(lab, number, "containers") for number in ZONES]
    nodes[0].profile += f"\nexport KUBECONFIG={KUBECONFIG}"
    start_control_plane(nodes[0])
    for node in nodes:
        start_node(node)
    create_volumes(nodes)
    nodes[0].until("kubectl get nodes | grep -cw Ready", str(len(nodes)))
    return nodes
