"""The image and compose.yaml under Docker."""

from pathlib import Path

import manual
from client import Client
from machine import Machine

RUN = "docker run --detach --name db -e NEOKV_REQUIREPASS"
PING = "redis-cli -p 16379 PING"


def build_the_images(lab: Path) -> Machine:
    machine = Machine(lab, 8, "containers")
    machine.daemon("dockerd --data-root /data/docker --dns 172.17.0.1")
    machine.until("docker info")
    machine.run("""docker import --change 'ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin' \
            base.tar debian:trixie-slim
        docker build -t neokv .
        docker build -t neokv:previous previous""")
    return machine


def replace(machine: Machine, arguments: str) -> None:
    """Stops the container, which must exit cleanly, and starts another."""
    machine.run(f"""docker stop -t 120 db; test $(docker wait db) = 0; docker rm db
        {RUN} {arguments}""")


def no_command_hides_the_data(machine: Machine) -> None:
    manual.type_block(machine, manual.block("install", "docker build"))
    machine.profile += "\nexport REDISCLI_AUTH=$NEOKV_REQUIREPASS"
    machine.until("redis-cli PING", "PONG")
    machine.run("unset REDISCLI_AUTH; redis-cli PING", "NOAUTH")
    client = Client(machine, "standalone 127.0.0.1:6379")
    for command in "neokv", "neokv neokv --bind 0.0.0.0", "--entrypoint neokv neokv --bind 0.0.0.0":
        machine.until(manual.block("install", "docker exec"), "Healthy")
        replace(machine, f"-p 6379:16379 -v neokv:/var/lib/neokv {command}")
        client.check()
    elsewhere = "-e NEOKV_DIR=/tmp/new -v neokv:/var/lib/neokv neokv --port 6379"
    machine.fails(f"docker run --rm {elsewhere}", "the data is in /var/lib/neokv")
    machine.run("docker exec db neoctl status; docker kill db; docker start db")
    client.check(pause=True)


def volumes_of_the_previous_image_open(machine: Machine) -> None:
    # With a command of its own, that image kept its data in a subdirectory.
    for volume, command in ("plain", ""), ("nested", "neokv --bind 0.0.0.0"):
        options = f"-p 16379:16379 -e NEOKV_FORMAT_LEVEL=8 -v {volume}:/var/lib/neokv"
        old = f"neokv:previous {command}"
        replace(machine, f"{options} {old}")
        machine.until(PING, "PONG")
        client = Client(machine, "standalone 127.0.0.1:16379")
        for image in "neokv", "neokv --threads 1", "neokv neokv --bind 0.0.0.0", old:
            replace(machine, f"{options} {image}")
            client.check(pause=image == old)


def a_configuration_file_outranks_the_defaults_of_the_image(machine: Machine) -> None:
    machine.write("/data/own.toml", '[network]\nbind = ["127.0.0.1"]\n[storage]\ndir = "/own"\n')
    machine.run("install -d -o 999 -g 999 /data/own")
    replace(machine, "-v /data/own:/own -v /data/own.toml:/own.toml neokv --config /own.toml")
    machine.until("docker logs db && ls /data/own/NEOKV", "127.0.0.1:16379")
    machine.fails("docker run --rm neokv --port many", "many")
    replace(machine, "-e NEOKV_REQUIREPASS= neokv")
    machine.until("docker logs db", "without a password")


def compose_waits_until_writes_succeed(machine: Machine) -> None:
    machine.fails("unset NEOKV_REQUIREPASS; docker compose up --build --wait")
    output = manual.type_block(machine, manual.block("install", "docker compose up"))
    assert output.endswith("OK"), output
    machine.profile += "\nexport REDISCLI_AUTH=$NEOKV_REQUIREPASS"
    client = Client(machine, "cluster 127.0.0.1:7001 127.0.0.1:7002")
    other = "docker run --rm -e REDISCLI_AUTH --network neokv_default -v /usr:/usr:ro"
    for _ in range(2):
        for n in 1, 2, 3:
            machine.run(f"{other} debian:trixie-slim redis-cli -h store{n} -p 700{n} SET a b", "OK")
        # Another container takes the first address, so the servers get new ones.
        machine.run(f"""docker compose stop; {other} --detach debian:trixie-slim sleep 15
            docker compose up --wait; redis-cli -p 7002 SET a b""", "OK")
    client.check(pause=True)
    machine.run("docker compose exec meta neoctl status", "Healthy")
    machine.run("rm .env; unset NEOKV_REQUIREPASS NEOKV_CLUSTER_SECRET; docker compose down")


def half_a_gibibyte_takes_two_gigabytes(machine: Machine) -> None:
    replace(machine, "--memory 512m --memory-swap 512m -p 16379:16379 neokv")
    machine.until(PING, "PONG")
    client = Client(machine, "standalone 127.0.0.1:16379")
    load = r"""import os, sys
for n in range(2_000_000):
    sys.stdout.buffer.write(
        b"*3\r\n$3\r\nSET\r\n$8\r\n%08d\r\n$1000\r\n%b\r\n" % (n, os.urandom(1000)))"""
    machine.run("python3 | redis-cli -p 16379 --pipe", "errors: 0, replies: 2000000", stdin=load)
    client.check(pause=True)
    machine.run("docker inspect -f '{{.State.Running}} {{.State.OOMKilled}}' db", "true false")
    machine.run("docker exec db cat /sys/fs/cgroup/memory/memory.limit_in_bytes", str(512 << 20))
    print("   ", machine.run("docker exec db grep VmHWM /proc/1/status"))


STEPS = [
    build_the_images,
    no_command_hides_the_data,
    volumes_of_the_previous_image_open,
    a_configuration_file_outranks_the_defaults_of_the_image,
    compose_waits_until_writes_succeed,
    half_a_gibibyte_takes_two_gigabytes,
]
