"""The Debian package under systemd: one server, and the cluster of docs/operate.md."""

import json
import re
import shlex
from dataclasses import dataclass
from pathlib import Path

import manual
import s3
from client import Client
from machine import SOURCES, Machine

CONFIG = "/etc/neokv/neokv.toml"
BACKUPS = "/var/lib/neokv-backup"
ROLL_BACK = "dpkg --force-confold -i previous/dist/*.deb"


@dataclass
class Server:
    machine: Machine
    outside: Machine
    client: Client


def configure(machine: Machine, key: str, value: str) -> None:
    machine.run(f"sed -i 's|^{key} = .*|{key} = {value}|' {CONFIG}; grep ^{key} {CONFIG}", value)


def upgrade(machine: Machine) -> None:
    machine.run(manual.block("install", "--force-confold"))


def install_the_previous_release(lab: Path) -> Server:
    machine, outside = Machine(lab, 1, "systemd"), Machine(lab, 9, "containers")
    machine.run("apt install ./previous/dist/*.deb")
    configure(machine, "bind", '["0.0.0.0"]')
    # The client outside has no password.
    machine.write("/etc/systemd/system/neokv.service.d/open.conf",
                  "[Service]\nEnvironment=NEOKV_PROTECTED_MODE=no\n")
    machine.run("systemctl daemon-reload")
    configure(machine, "format-level", "9")
    configure(machine, "journal-retention", '"1d"')
    machine.run("systemctl enable --now neokv")
    machine.until("redis-cli -p 16379 PING", "PONG")
    return Server(machine, outside, Client(outside, "standalone 10.0.0.1:16379"))


def upgrade_and_roll_back_the_server(it: Server) -> None:
    versions = []
    for install in upgrade, lambda machine: machine.run(ROLL_BACK), upgrade:
        install(it.machine)
        it.machine.run("systemctl restart neokv")
        it.client.check()
        versions.append(it.machine.run("/proc/$(pidof neokv)/exe --version"))
    assert versions[0] == versions[2] != versions[1], versions


def a_start_ends_when_the_port_is_open(it: Server) -> None:
    configure(it.machine, "unixsocket", '"/run/neokv/neokv.sock"')
    it.machine.run("systemctl restart neokv; redis-cli -s /run/neokv/neokv.sock SET a b", "OK")
    it.machine.run("systemctl show neokv", "TimeoutStartUSec=infinity")
    it.machine.run("systemctl reload neokv")
    it.machine.until("journalctl -u neokv", "SIGHUP")
    it.client.check()


def a_bad_configuration_fails_the_start(it: Server) -> None:
    for key, value, cause in ("port", '"many"', "many"), ("bind", '["10.0.0.77"]', "10.0.0.77"):
        it.machine.run(f"cp {CONFIG} /root/good.toml")
        configure(it.machine, key, value)
        it.machine.fails("systemctl restart neokv")
        it.machine.until("journalctl -u neokv", cause)
        it.machine.run(f"cp /root/good.toml {CONFIG}; systemctl restart neokv")
    it.client.check()


def the_units_are_confined(it: Server) -> None:
    for unit in "neokv", "neostore", "neometa", "neokv-backup", "neokv-archive":
        verdict = it.machine.run(f"systemd-analyze security --threshold=34 {unit} | tail -n 1")
        print(f"    {verdict}")
    it.machine.run("redis-cli -p 16379 EVAL 'return 6 * 7' 0", "42")


def kill_and_reboot(it: Server) -> None:
    it.machine.run("systemctl kill --signal=KILL neokv")
    it.client.check()
    it.machine.vanish()
    it.machine.boot()
    it.client.check()


def restore_as_root(it: Server, arguments: str) -> None:
    it.machine.run(f"""systemctl stop neokv; find /var/lib/neokv -mindepth 1 -delete
        set -a; . /etc/neokv/backup.env; neoctl restore $BACKUP_LOCATION {arguments} --write --yes
        systemctl start neokv""")
    it.client.check()


def the_timer_backs_up_after_root_has(it: Server) -> None:
    it.machine.run(f"""install -d -m 700 -o neokv -g neokv {BACKUPS}
        umask 077; neoctl --dir /var/lib/neokv backup create {BACKUPS}""")
    it.machine.write("/etc/systemd/system/neokv-backup.timer.d/soon.conf",
                     "[Timer]\nOnActiveSec=1\nAccuracySec=1\nRandomizedDelaySec=0\n")
    it.machine.run("systemctl daemon-reload\n" + manual.block("backup", "neokv-backup.timer"))
    it.machine.until(f"ls {BACKUPS}/manifests/3-* && ! pidof neoctl")


def root_restores_what_the_archiver_has_saved(it: Server) -> None:
    it.machine.run("systemctl start neokv-archive")
    it.client.check(pause=True)
    moment = it.machine.run("sleep 1; date -u +%FT%TZ")
    it.machine.until(f"neoctl --dir /data/trial restore {BACKUPS} --to {moment} --dry-run")
    it.machine.run("systemctl stop neokv-archive")
    restore_as_root(it, f"--to {moment}")


def back_up_to_s3(it: Server) -> None:
    settings = s3.serve(it.outside) + "BACKUP_LOCATION=s3://shop-backups/neokv\n"
    it.client.check(pause=True)
    it.machine.run("cat >>/etc/neokv/backup.env; systemctl start neokv-backup", stdin=settings)
    restore_as_root(it, "")


def a_purge_keeps_the_data(it: Server) -> None:
    it.machine.run(f"apt purge neokv; test ! -e {CONFIG}")
    it.machine.fails("pidof neokv")
    it.machine.run(manual.block("install", "--strip-components").splitlines()[0])
    configure(it.machine, "bind", '["0.0.0.0"]')
    it.machine.run("systemctl enable --now neokv")
    it.client.check()


SERVER = [
    install_the_previous_release,
    upgrade_and_roll_back_the_server,
    a_start_ends_when_the_port_is_open,
    a_bad_configuration_fails_the_start,
    the_units_are_confined,
    kill_and_reboot,
    the_timer_backs_up_after_root_has,
    root_restores_what_the_archiver_has_saved,
    back_up_to_s3,
    a_purge_keeps_the_data,
]


@dataclass
class Cluster:
    machines: list[Machine]
    first: Machine
    client: Client


def follow_the_manual(lab: Path) -> Cluster:
    machines = [Machine(lab, number, "systemd") for number in (1, 2, 3)]
    machines[0].run("cp dist/*.deb .")
    steps = manual.page("operate").split("\n## Set up a cluster\n")[1].split("\n## ")[0]
    # The one change to the page, so that the previous release can join later.
    parts = steps.replace("NEOMETA_ID=", "NEOMETA_FORMAT_LEVEL=8\nNEOMETA_ID=")
    where = machines
    for prose, language, text in re.findall(r"(.*?)```(\w+)\n(.*?)```", parts, re.DOTALL):
        # The prose says where, and that holds until it says otherwise.
        for place in re.findall(r"On (each|the first) machine", prose):
            where = machines if place == "each" else machines[:1]
        for machine in where:
            enter = manual.type_block if language == "sh" else manual.type_console
            enter(machine, text.replace("N=1 ", f"N={machine.number} "))
    outside = Machine(lab, 9, "containers")
    outside.profile += "\nexport REDISCLI_AUTH=$(cat password)"
    addresses = " ".join(f"{machine.address}:16379" for machine in machines)
    return Cluster(machines, machines[0], Client(outside, f"cluster {addresses}"))


def it_is_protected_and_backed_up(it: Cluster) -> None:
    it.first.run("unset REDISCLI_AUTH; redis-cli -h 10.0.0.2 -p 16379 GET greeting", "NOAUTH")
    it.first.fails("unset NEOKV_CLUSTER_SECRET; neoctl store list", "secret")
    it.first.run(f"neoctl --dir /data/restored restore {BACKUPS} -w", "Restored backup 1-")
    it.first.run("neoctl --dir /data/restored get greeting", "hello")


def restart_each(it: Cluster, *units: str) -> None:
    for unit in units:
        for machine in it.machines:
            machine.run(f"systemctl restart {unit}")
            it.first.run("neoctl store wait")


def a_rolling_restart_gives_no_error(it: Cluster) -> None:
    restart_each(it, "neometa", "neostore")
    it.client.check(errors=False)


def roll_back_and_upgrade_the_cluster(it: Cluster) -> None:
    for machine in it.machines:
        machine.run(ROLL_BACK)
    restart_each(it, "neostore", "neometa")
    it.client.check(errors=False)
    for machine in it.machines:
        upgrade(machine)
    restart_each(it, "neometa", "neostore")
    it.first.until("neoctl meta level 10 -w --yes")
    it.client.check(errors=False)


def prometheus_evaluates_the_rules_and_the_dashboard(it: Cluster) -> None:
    groups = json.loads(it.first.run("curl -s localhost:9090/api/v1/rules"))["data"]["groups"]
    assert {rule["health"] for group in groups for rule in group["rules"]} == {"ok"}, groups
    dashboard = (SOURCES / "conf/monitoring/neokv-dashboard.json").read_text()
    for quoted in re.findall(r'"expr": ("(?:[^"\\]|\\.)*")', dashboard):
        query = re.sub(r"\$\w+", ".*", re.sub(r"\$__\w+", "5m", json.loads(quoted)))
        # This cluster has no TLS.
        data = "" if "cert" in query else "=>"
        it.first.until(f"promtool query instant http://localhost:9090 {shlex.quote(query)}", data)


def each_machine_vanishes(it: Cluster) -> None:
    for machine in it.machines:
        machine.vanish()
        it.client.check(gap=10)
        machine.boot()
        it.first.run("neoctl store wait")


def the_first_server_does_not_wait_for_the_others(it: Cluster) -> None:
    for machine in it.machines:
        machine.run("systemctl stop neostore neometa")
    for machine in it.machines:
        machine.run("timeout 60 systemctl start neometa neostore")
    it.client.check()


CLUSTER = [
    follow_the_manual,
    it_is_protected_and_backed_up,
    a_rolling_restart_gives_no_error,
    roll_back_and_upgrade_the_cluster,
    prometheus_evaluates_the_rules_and_the_dashboard,
    each_machine_vanishes,
    the_first_server_does_not_wait_for_the_others,
]
