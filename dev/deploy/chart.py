"""The Helm chart under Kubernetes, with restricted Pod Security."""

import json
import re
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import kubernetes
import manual
import s3
from client import Client
from machine import Machine

STORES = "app.kubernetes.io/component=neostore"
CHART = "conf/helm/neokv"
UPGRADE = f"helm upgrade neokv {CHART} --reset-then-reuse-values"
# Several Regions give every store a leader. The default would delay repair by 30 minutes.
META_ARGUMENTS = "--set 'meta.extraArgs={--initial-regions=4,--down-after=30}'"
PASSWORD = "kubectl get secret neokv-auth -o 'jsonpath={.data.password}' | base64 -d"


@dataclass
class Region:
    """The stores of its leader and of all its replicas."""

    leader: int | None
    stores: set[int]


@dataclass
class Release:
    nodes: list[Machine]
    first: Machine
    client: Client

    def neoctl(self, words: str) -> str:
        return self.first.until(f"kubectl exec {self.meta_pod()} -c neometa -- neoctl {words}")

    def answer(self, words: str) -> Any:
        return json.loads(self.neoctl(f"{words} -o json 2>/dev/null"))["answer"]

    def pods(self, component: str) -> list[dict[str, Any]]:
        label = f"app.kubernetes.io/component={component}"
        return json.loads(self.first.run(f"kubectl get pods -l {label} -o json"))["items"]

    def meta_pod(self) -> str:
        """A meta pod on a node that is up."""
        up = [node.name for node in self.nodes if node.process.poll() is None]
        return next(it["metadata"]["name"] for it in self.pods("neometa")
                    if it["spec"].get("nodeName") in up)

    def node_of(self, pod: str) -> Machine:
        name = self.first.run(f"kubectl get pod {pod} -o 'jsonpath={{.spec.nodeName}}'")
        return next(node for node in self.nodes if node.name == name)

    def store_id(self, pod: str) -> int:
        """The first ID that a pod's store has had."""
        stores = self.answer("store list")["stores"]
        return min(it["id"] for it in stores if it["client_address"].startswith(f"{pod}."))

    def wait_for_regions(self, is_done: Callable[[list[Region]], bool]) -> None:
        deadline = time.monotonic() + 240
        while not (regions := self.regions()) or not is_done(regions):
            assert time.monotonic() < deadline, self.neoctl("region list")
            time.sleep(1)

    def regions(self) -> list[Region]:
        regions = []
        for it in self.answer("region list")["regions"]:
            stores = {peer["id"]: peer["store"] for peer in it["peers"]}
            regions.append(Region(stores.get(it["leader"]), set(stores.values())))
        return regions

    def wait_until_replaced(self, store: int) -> None:
        self.wait_for_regions(
            lambda regions: all(len(it.stores) == 3 and store not in it.stores for it in regions))

    def wait_until_ready(self) -> None:
        servers = "'app.kubernetes.io/component in (neometa,neostore)'"
        self.first.until(f"kubectl wait --for=condition=Ready --timeout=5s pods -l {servers}")
        self.neoctl("store wait")


def bootstrap(first: Machine) -> None:
    # Until then, Kubernetes must neither kill a store nor send it clients.
    stores = f"kubectl get pods -l {STORES} -o 'jsonpath={{.items[0].status.podIP}}'"
    probe = f"curl -so /dev/null -w %{{http_code}} $({stores}):9121"
    first.until(f"{probe}/livez", "200")
    first.run(f"{probe}/readyz", "503")
    loop, status = manual.block("kubernetes", "meta bootstrap").strip().rsplit("\n", 1)
    first.run(loop)
    first.until(status, "Healthy")


def install(lab: Path, directory: str, values: str) -> Release:
    nodes = kubernetes.start(lab)
    first = nodes[0]
    commands = manual.block("kubernetes", "helm install").strip()
    first.run(f"cd {directory}; {commands} {META_ARGUMENTS} {values}")
    first.profile += f"\nexport REDISCLI_AUTH={first.run(PASSWORD)}"
    bootstrap(first)
    first.until("redis-cli -c -h neokv -p 16379 SET greeting hello", "OK")
    first.run("unset REDISCLI_AUTH; redis-cli -h neokv -p 16379 GET greeting", "NOAUTH")
    first.until(f"kubectl wait --for=condition=Ready pods -l {STORES}")
    return Release(nodes, first, Client(first, "cluster neokv:16379"))


def install_the_previous_chart(lab: Path) -> Release:
    return install(lab, "previous", "")


def versions(it: Release) -> set[str]:
    pods = it.pods("neometa") + it.pods("neostore")
    return {pod["spec"]["containers"][0]["image"] for pod in pods}


def restart(it: Release) -> None:
    it.first.run(manual.block("kubernetes", "rollout status statefulset"))
    it.wait_until_ready()


def upgrade_and_roll_back_without_an_error(it: Release) -> None:
    seen = [versions(it)]
    for change in UPGRADE, "helm rollback neokv 1", UPGRADE:
        it.first.run(change)
        restart(it)
        it.client.check(errors=False)
        seen.append(versions(it))
    assert seen[0] == seen[2] != seen[1] == seen[3] and len(seen[1]) == 1, seen
    it.neoctl("meta level 10 -w --yes")


def a_drain_gives_no_error(it: Release) -> None:
    node = it.node_of("neokv-store-0").name
    it.first.run(f"kubectl drain {node} --delete-emptydir-data; kubectl uncordon {node}")
    it.wait_until_ready()
    it.client.check(errors=False)


def add_a_store(it: Release) -> None:
    it.first.run(f"{UPGRADE} --set store.count=4")
    it.first.until("kubectl get pod neokv-store-3", "1/1")
    it.client.check(errors=False)


def node_of_the_meta_leader(it: Release) -> Machine:
    """Moves the leader away from the first node, which must not fail."""
    for _ in range(10):
        pod = f"neokv-meta-{it.answer('meta members')['servers'][0]['status']['leader'] - 1}"
        if (node := it.node_of(pod)) is not it.first:
            return node
        it.first.run(f"kubectl delete pod {pod}")
        it.wait_until_ready()
    raise AssertionError("the meta leader stays on the first node")


def vanish_with_a_leader(it: Release, node: Machine) -> int:
    """Checks that writes resume in time, and returns the ID of the node's store."""
    pod = next(pod for pod in it.pods("neostore") if pod["spec"]["nodeName"] == node.name)
    store = it.store_id(pod["metadata"]["name"])
    it.wait_for_regions(lambda regions: any(region.leader == store for region in regions))
    node.vanish()
    it.client.check(gap=10)
    return store


def bring_back(it: Release, node: Machine) -> None:
    node.boot()
    kubernetes.start_node(node)
    it.wait_until_ready()


def a_vanished_node_is_repaired_without_an_operator(it: Release) -> None:
    # The stores' connections to the meta leader are among those that are left open.
    node = node_of_the_meta_leader(it)
    it.wait_until_replaced(vanish_with_a_leader(it, node))
    bring_back(it, node)
    it.client.check()


def retire(it: Release, store: int) -> None:
    it.neoctl(f"store drain {store} -w --yes")
    it.wait_until_replaced(store)
    it.neoctl(f"store remove {store} -w --yes")


def remove_a_store(it: Release) -> None:
    retire(it, it.store_id("neokv-store-3"))
    it.first.run(f"{UPGRADE} --set store.count=3; kubectl delete pvc data-neokv-store-3")
    it.wait_until_ready()
    it.client.check()


def lose_volume(it: Release, pod: str) -> None:
    it.first.run(f"kubectl delete pvc data-{pod} --wait=false; kubectl delete pod {pod}")


def a_store_loses_its_volume(it: Release) -> None:
    old = it.store_id("neokv-store-1")
    lose_volume(it, "neokv-store-1")
    retire(it, old)
    it.wait_until_ready()
    it.client.check()


def a_meta_server_loses_its_volume(it: Release) -> None:
    script = "kubectl exec neokv-meta-2 {} -- /etc/neokv/bin/meta"
    it.first.fails(script.format("") + " bootstrap", "holds a meta server already")
    lose_volume(it, "neokv-meta-2")
    it.first.until("kubectl logs neokv-meta-2 -c init", "the volume is empty")
    it.first.fails(script.format("-c init") + " replace 3 1,2,3", "3 is the lost ID")
    it.first.fails(script.format("-c init") + " run", "delete the pod")
    it.first.run(manual.block("kubernetes", "meta replace"))
    it.wait_until_ready()
    it.first.until("kubectl exec neokv-meta-2 -- neoctl status", "Healthy")
    it.neoctl("doctor")
    it.client.check(errors=False)


def all_pods_are_deleted(it: Release) -> None:
    it.first.run("kubectl delete pods --all")
    it.wait_until_ready()
    it.client.check()


def back_up(it: Release, expected: str) -> str:
    it.first.run(manual.block("kubernetes", "kubectl create job"))
    it.first.run("kubectl wait --for=condition=Complete --timeout=4m job/neokv-backup-now")
    return it.first.run("""kubectl logs job/neokv-backup-now --all-containers
        kubectl delete job neokv-backup-now""", expected)


def back_up_to_s3_and_restore_into_a_new_release(it: Release) -> None:
    it.first.write("s3.env", s3.serve(it.first))
    it.first.run("kubectl create secret generic neokv-s3 --from-env-file s3.env")
    it.first.write("s3.yaml", manual.block("kubernetes", "secretRef"))
    it.first.run(f"{UPGRADE} -f s3.yaml")
    it.client.check(pause=True)
    backup = re.findall(r"Created backup ([\w-]+)", back_up(it, "Created backup 1-"))[0]
    it.first.run(f"""helm get values neokv -o yaml >values.yaml; helm uninstall neokv
        kubectl delete pvc --all
        helm install neokv {CHART} -f values.yaml \
            --set 'backup.follow=true,store.extraArgs={{--journal-retention=1d}}'""")
    bootstrap(it.first)
    it.wait_until_ready()
    it.first.run(manual.block("kubernetes", "neoctl restore").replace(" ID ", f" {backup} "))
    it.wait_until_ready()
    it.client.check()


CHART_STEPS = [
    install_the_previous_chart,
    upgrade_and_roll_back_without_an_error,
    a_drain_gives_no_error,
    add_a_store,
    a_vanished_node_is_repaired_without_an_operator,
    remove_a_store,
    a_store_loses_its_volume,
    a_meta_server_loses_its_volume,
    all_pods_are_deleted,
    back_up_to_s3_and_restore_into_a_new_release,
]


def install_in_three_zones(lab: Path) -> Release:
    zones = "--set zones.eu-1a=2,zones.eu-1b=1,zones.eu-1c=1"
    return install(lab, ".", f"{zones} --set podLabels.team=shop,image.pullPolicy=Never")


def each_region_has_a_replica_in_each_zone(it: Release) -> None:
    apart = {it.store_id(f"neokv-store-{zone}-0") for zone in ("eu-1b", "eu-1c")}
    it.wait_for_regions(lambda regions: all(apart < region.stores for region in regions))


def a_zone_is_lost(it: Release) -> None:
    node = it.node_of("neokv-store-eu-1b-0")
    vanish_with_a_leader(it, node)
    bring_back(it, node)
    it.client.check(pause=True)


def turn_tls_on(it: Release) -> None:
    it.first.run(f"""new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
        $new -config /dev/null -subj /CN=ca -keyout own-ca.key -out own-ca.crt \
            -addext basicConstraints=critical,CA:TRUE
        $new -config /dev/null -subj /CN=neokv -keyout tls.key -out tls.crt \
            -CA own-ca.crt -CAkey own-ca.key \
            -addext 'subjectAltName=DNS:neokv,DNS:*.neokv-store.default.svc.cluster.local'
        kubectl create secret generic tls --from-file ca.crt=own-ca.crt --from-file tls.crt,tls.key
        {UPGRADE} --set tls.secret=tls,clientTlsSecret=tls; kubectl delete pods --all""")
    it.wait_until_ready()
    get = "redis-cli -c -h neokv -p 16379 {} GET greeting"
    it.first.until(get.format("--tls --cacert own-ca.crt"), "hello")
    it.first.fails(get.format(""))
    it.first.run("kubectl exec neokv-store-eu-1a-0 -- sh -c 'kill -HUP 1'")
    it.first.until("kubectl logs neokv-store-eu-1a-0", "SIGHUP")


def back_up_to_a_claim_and_prune(it: Release) -> None:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "saved"}}
    it.first.run("kubectl create -f -", stdin=json.dumps(claim | {"spec": spec}))
    it.first.run(f"{UPGRADE} --set backup.claim=saved,backup.keep=1,backup.keepDays=0")
    back_up(it, "Created backup 1-")
    back_up(it, "Deleted backup 1-")


def no_write_was_lost(it: Release) -> None:
    it.first.run(f"{UPGRADE} --set clientTlsSecret=; kubectl delete pods -l {STORES}")
    it.wait_until_ready()
    it.client.check()


ZONE_STEPS = [
    install_in_three_zones,
    each_region_has_a_replica_in_each_zone,
    a_zone_is_lost,
    turn_tls_on,
    back_up_to_a_claim_and_prune,
    no_write_was_lost,
]
