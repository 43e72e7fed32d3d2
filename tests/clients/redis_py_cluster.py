"""redis-py's RedisCluster while leaders move: `redis_py_cluster.py HOST:PORT ROUND_JSON`.

It does one round after the other until its standard input ends. A round may fail while stores are
killed: then a new one begins. After that none may fail, and whatever a whole round has written has
to be there. Exits with a traceback at the first wrong reply.
"""

import json
import sys
import threading

import redis
from redis.cluster import RedisCluster, RedisClusterException

# What an application has to expect of a cluster that has just lost a store.
DISTURBED = (redis.ConnectionError, redis.TimeoutError, RedisClusterException)


def plain(reply):
    """A reply as the table has it: redis-py turns OK into True, and sets into sets."""
    if isinstance(reply, bytes):
        return reply.decode()
    if isinstance(reply, (list, set)):
        return [plain(element) for element in reply]
    return reply


def carry_out(client, steps, key):
    for words, expected in steps:
        words = [word.replace("K}", key + "}") for word in words]
        reply = plain(client.execute_command(*words))
        is_fine = expected is None or reply == expected or (expected == "OK" and reply is True)
        assert is_fine, f"{words} was answered {reply!r}, not {expected!r}"


def attempt(client, steps, key):
    try:
        carry_out(client, steps, key)
    except DISTURBED:
        return False
    except redis.ResponseError as error:
        if "outcome unknown" not in str(error):
            raise
        return False
    return True


def check_keyspace(client):
    """The client asks every master and combines the replies: no key is missing."""
    keys = sorted(f"py-scan-{number}" for number in range(300))
    for key in keys:
        client.set(key, "v")
    # KEYS sees a slot twice or not at all if its leader moves between the calls to two masters.
    for _ in range(10):
        client.nodes_manager.initialize()
        scanned = set(plain(list(client.scan_iter(match="py-scan-*", count=1000))))
        assert scanned == set(keys), f"SCAN found {len(scanned)} of {len(keys)} keys"
        listed = sorted(plain(client.keys("py-scan-*", target_nodes=RedisCluster.PRIMARIES)))
        if listed == keys:
            return
    raise AssertionError(f"KEYS found {len(listed)} of {len(keys)} keys")


def main():
    host, port = sys.argv[1].rsplit(":", 1)
    with open(sys.argv[2], encoding="utf-8") as file:
        table = json.load(file)
    client = RedisCluster(host=host, port=int(port))
    calm = threading.Event()
    threading.Thread(target=lambda: (sys.stdin.read(), calm.set()), daemon=True).start()
    whole, number = [], 0
    while not calm.is_set():
        number += 1
        if attempt(client, table["write"], f"py-{number}"):
            whole.append(f"py-{number}")
    disturbed = number - len(whole)
    carry_out(client, table["write"], "py-last")
    for key in [*whole, "py-last"]:
        carry_out(client, table["look"], key)
    check_keyspace(client)
    print(f"ok: {len(whole)} rounds, {disturbed} disturbed")


main()
