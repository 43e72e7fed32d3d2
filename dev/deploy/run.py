"""Tests the package under systemd, the image under Docker and the chart under Kubernetes."""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path

import chart
import image
import package
from machine import CACHE, ROOT_ID, SOURCES, Refused, cgroups, host

# Each step gets what the first one returns.
SCENARIOS = {
    "server": package.SERVER,
    "cluster": package.CLUSTER,
    "image": image.STEPS,
    "chart": chart.CHART_STEPS,
    "zones": chart.ZONE_STEPS,
}
NAMESPACES = "unshare --net --mount --pid --kill-child --mount-proc".split()


def check_host(names: list[str]) -> None:
    if os.geteuid() != 0:
        raise Refused("only root can create the machines")
    host(" ".join([*NAMESPACES, "unshare --user true"]))
    if "" not in cgroups():
        raise Refused("systemd needs a mounted cgroup v2 hierarchy")
    if "memory" not in cgroups() and set(names) - {"server", "cluster"}:
        # With v2, the caller's cgroup would have to be changed to hand its controllers down.
        raise Refused("Docker and Kubernetes need cgroup v1 here; use ARGS='server cluster'")


def run_steps(name: str, lab: Path, pause: bool) -> None:
    """Runs as process 1 of new namespaces, whose end removes every process, mount and link."""
    host("ip link add lan up type bridge")
    first, *others = SCENARIOS[name]
    try:
        state = lab
        for step in [first, *others]:
            print(f"{name}: {step.__name__.replace('_', ' ')}", flush=True)
            result = step(state)
            state = result if step is first else state
    except (AssertionError, subprocess.TimeoutExpired):
        if not pause:
            raise
        traceback.print_exc()
        print(f"paused in {lab}; enter a machine with nsenter, and end with Ctrl-C", flush=True)
        signal.pause()


def remove(lab: Path) -> None:
    for parent in cgroups().values():
        for group in parent.glob(f"{lab.name}-*"):
            for path, _, _ in os.walk(group, topdown=False):
                # After an interrupt, the kernel may still be killing its processes.
                while Path(path, "cgroup.procs").read_text():
                    time.sleep(0.1)
                os.rmdir(path)
    shutil.rmtree(lab)


def passes(name: str, packages: Path, pause: bool) -> bool:
    # The machines' users must be able to reach it, and no other user should.
    lab = Path(tempfile.mkdtemp(prefix="neokv-deploy-", dir="/var/tmp"))
    try:
        host(f"""cp -r '{packages}' {lab}/work; cp '{CACHE}/base.tar' {lab}/work; cd '{SOURCES}'
            cp -r --parents Dockerfile .dockerignore compose.yaml conf dev/packaging dev/deploy \
                {lab}/work
            chown -R {ROOT_ID}:{ROOT_ID} {lab}""")
        again = [sys.executable, "-B", __file__, str(packages), name, f"--inside={lab}"]
        return subprocess.run(NAMESPACES + again + ["--pause"] * pause).returncode == 0
    finally:
        remove(lab)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("packages", type=Path, help="the output of dev/deploy/packages")
    parser.add_argument("scenario", nargs="*", help=f"some of: {', '.join(SCENARIOS)}")
    parser.add_argument("--check", action="store_true", help="only check the host")
    parser.add_argument("--pause", action="store_true", help="keep the machines after a failure")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_intermixed_args()
    names = options.scenario or list(SCENARIOS)
    if unknown := set(names) - set(SCENARIOS):
        parser.error(f"unknown scenario {unknown.pop()}; choose from {', '.join(SCENARIOS)}")
    os.umask(0o022)
    if options.inside:
        return run_steps(names[0], options.inside, options.pause)
    check_host(names)
    for name in [] if options.check else names:
        began = time.monotonic()
        if not passes(name, options.packages.resolve(), options.pause):
            sys.exit(f"{name}: FAILED")
        print(f"{name}: passed in {time.monotonic() - began:.0f} s", flush=True)


if __name__ == "__main__":
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda *_: sys.exit("test-deploy: interrupted"))
    try:
        main()
    except Refused as error:
        sys.exit(f"test-deploy cannot run on this host: {error}")
