"""Writes unique keys through redis-py, and reads every acknowledged one back on request.

    writer.py standalone|cluster HOST:PORT...

It runs on a test machine. A line `check` or `pause` on stdin gets a report as a line of JSON.
After `pause`, it writes nothing until the next line.
"""

import json
import os
import select
import sys
import time
import uuid

from redis import Redis, RedisCluster
from redis.cluster import ClusterNode
from redis.exceptions import RedisClusterException, RedisError

PAUSE_SECONDS = 0.02
# A report follows this many successes in a row, so that it covers the whole of an outage.
STREAK = 50


def connect() -> Redis | RedisCluster:
    # Without a timeout, no client notices a vanished server. Retries are redis-py's defaults.
    options = {"password": os.environ.get("REDISCLI_AUTH"), "socket_timeout": 2}
    addresses = [(host, int(port)) for host, port in (it.split(":") for it in sys.argv[2:])]
    if sys.argv[1] == "standalone":
        return Redis(*addresses[0], **options)
    return RedisCluster(startup_nodes=[ClusterNode(*it) for it in addresses], **options)


def write_until_asked(client: Redis | RedisCluster, acknowledged: list[str]) -> dict[str, object]:
    errors, streak, longest, last = [], 0, 0.0, time.monotonic()
    while streak < STREAK:
        key = uuid.uuid4().hex
        try:
            client.set(key, key)
        except (RedisError, RedisClusterException) as error:
            errors.append(repr(error))
            streak = 0
        else:
            acknowledged.append(key)
            longest, last = max(longest, time.monotonic() - last), time.monotonic()
            is_asked = select.select([sys.stdin], [], [], 0)[0]
            streak += bool(is_asked)
        time.sleep(PAUSE_SECONDS)
    return {"errors": errors, "longest_gap": longest}


def lost(client: Redis | RedisCluster, keys: list[str]) -> int:
    pipeline = client.pipeline(transaction=False)
    for key in keys:
        pipeline.get(key)
    return sum(value != key.encode() for key, value in zip(keys, pipeline.execute(), strict=True))


def main() -> None:
    client = connect()
    keys: list[str] = []
    while True:
        report = write_until_asked(client, keys)
        request = input()
        count = sum(lost(client, keys[at : at + 500]) for at in range(0, len(keys), 500))
        print(json.dumps(report | {"acknowledged": len(keys), "lost": count}), flush=True)
        if request == "pause":
            select.select([sys.stdin], [], [])


if __name__ == "__main__":
    main()
