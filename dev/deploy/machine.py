"""Test machines: each has its own root, namespaces and cgroups, and no route out."""

import os
import signal
import subprocess
import time
from pathlib import Path
from subprocess import PIPE, STDOUT
from typing import Literal

HERE = Path(__file__).resolve().parent
SOURCES = HERE.parent.parent
CACHE = Path.home() / ".cache/neokv/deploy"
# The host's ID of a machine's root.
ROOT_ID = 100000
ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/opt/tools/bin", "HOME": "/root"}


class Refused(Exception):
    """The host does not allow what the tests need."""


def host(script: str) -> str:
    """Runs a script outside the machines."""
    done = subprocess.run(["bash", "-ec", script], stdout=PIPE, stderr=STDOUT, text=True)
    if done.returncode != 0:
        raise Refused(f"failed to run `{script}`: {done.stdout}")
    return done.stdout


def cgroups() -> dict[str, Path]:
    """The cgroup of this process in each mounted hierarchy. That of cgroup v2 has no name."""
    mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
    found = {}
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, name, path = line.split(":", 2)
        for _, point, kind, options, *_ in mounts:
            is_named = kind == "cgroup" and name.split(",")[0] in options.split(",")
            if is_named or (kind == "cgroup2" and not name):
                found[name] = Path(point + path)
    return found


def create_cgroups(name: str) -> list[Path]:
    """Creates children of this process's cgroups, which a machine may manage."""
    groups = [parent / name for parent in cgroups().values()]
    for group in groups:
        host(f"mkdir '{group}'; chown -R {ROOT_ID}:{ROOT_ID} '{group}'")
        # In v1, a new cpuset is empty, and takes no process.
        if (group / "cpuset.effective_cpus").exists():
            host(f"cd '{group}'; cp ../cpuset.cpus ../cpuset.mems .")
    return groups


class Machine:
    """The machine 10.0.0.`number`. All machines of a scenario share `/work`."""

    def __init__(self, lab: Path, number: int, kind: Literal["systemd", "containers"]) -> None:
        self.lab, self.number, self.kind = lab, number, kind
        self.name, self.address = f"node{number}", f"10.0.0.{number}"
        # Shell lines that precede every script, such as the variables that a reader has set.
        self.profile = "cd /work"
        self.boots = 0
        self.root = lab / self.name / "root"
        host(f"""install -d -o {ROOT_ID} -g {ROOT_ID} {lab}/{self.name}/{{root,upper,overlay,data}}
            cd {lab}/{self.name}
            mount -t overlay -o 'lowerdir={CACHE}/node,upperdir=upper,workdir=overlay' none root
            mount --bind data root/data
            mount --bind ../work root/work
            mount --bind -o ro '{CACHE}/tools' root/opt/tools""")
        self.boot()

    def boot(self) -> None:
        self.boots += 1
        self.link = f"v{self.number}-{self.boots}"
        self.cgroups = create_cgroups(f"{self.lab.name}-{self.link}")
        # Only a process outside can write the ID maps, so the child waits for that.
        become_root = """import os, sys
print(flush=True); input()
os.setgroups([]); os.setgid(0); os.setuid(0); os.execvp(sys.argv[1], sys.argv[1:])"""
        self.process = self._start([
            *"unshare --user --keep-caps python3 -c".split(), become_root,
            *"unshare --mount --pid --net --ipc --uts --cgroup --kill-child".split(),
            "bash", f"{self.lab}/work/dev/deploy/boot", str(self.root), self.name, self.kind,
            *filter(None, cgroups()),
        ])
        assert self.process.stdin and self.process.stdout
        pid = self.process.pid
        if (said := self.process.stdout.readline()) == "\n":
            host(f"echo 0 {ROOT_ID} 65536 | tee /proc/{pid}/uid_map /proc/{pid}/gid_map")
            print(file=self.process.stdin, flush=True)
            said = self.process.stdout.readline()
        if said != "booted\n":
            raise Refused(f"failed to start a machine: {said}")
        self.pid = int(host(f"pgrep -P {pid}"))
        # Peers remember the hardware address across a reboot.
        peer = f"name eth0 address 02:00:00:00:00:{self.number:02} netns {self.pid}"
        host(f"""ip link add {self.link} type veth peer {peer}
            ip link set {self.link} master lan up""")
        if self.kind == "systemd":
            # systemd needs the machine's own cgroup to have no process.
            self.cgroups = create_cgroups(f"{self.lab.name}-{self.link}/shell")
        self.run(f"ip link set lo up; ip addr add {self.address}/24 dev eth0; ip link set eth0 up")
        if self.kind == "systemd":
            self.until("systemctl is-active multi-user.target")

    def _start(self, words: list[str]) -> "subprocess.Popen[str]":
        def join_cgroups() -> None:
            for group in self.cgroups:
                (group / "cgroup.procs").write_text("0")

        return subprocess.Popen(words, stdin=PIPE, stdout=PIPE, stderr=STDOUT, text=True,
                                env=ENVIRONMENT, preexec_fn=join_cgroups)

    def start(self, script: str) -> "subprocess.Popen[str]":
        """Starts a script as the machine's root."""
        enter = f"nsenter --target {self.pid} --all --root --wd bash -e -o pipefail -c".split()
        return self._start([*enter, f"{self.profile}\n{script}"])

    def attempt(self, script: str, stdin: str = "") -> tuple[bool, str]:
        """Whether a script succeeds, and its output."""
        process = self.start(script)
        output, _ = process.communicate(stdin, timeout=1200)
        return process.returncode == 0, output.strip()

    def run(self, script: str, expected: str = "", stdin: str = "") -> str:
        """Runs a script that must succeed and print `expected`."""
        succeeded, output = self.attempt(script, stdin)
        assert succeeded and expected in output, f"{self.name}: {script}\n{output}"
        return output

    def fails(self, script: str, expected: str = "") -> None:
        succeeded, output = self.attempt(script)
        assert not succeeded and expected in output, f"{self.name}: {script}\n{output}"

    def until(self, script: str, expected: str = "", seconds: float = 240) -> str:
        """Repeats a script until it succeeds and prints `expected`."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            succeeded, output = self.attempt(script)
            if succeeded and expected in output:
                return output
            time.sleep(1)
        return self.run(script, expected)

    def write(self, path: str, text: str) -> None:
        self.run(f"mkdir -p $(dirname {path}); cat >{path}", stdin=text)

    def daemon(self, command: str) -> None:
        """Starts a program that logs to `/data/PROGRAM.log`. Line breaks count as spaces."""
        words = command.split()
        self.run(f"setsid -f {' '.join(words)} </dev/null &>>/data/{words[0]}.log")

    def vanish(self) -> None:
        """Kills all its processes, and lets no peer hear that their connections are closed."""
        host(f"ip link set {self.link} down")
        os.kill(self.pid, signal.SIGKILL)
        self.process.wait()
