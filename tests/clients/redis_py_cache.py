"""redis-py with its client-side cache: `redis_py_cache.py proxy|cluster HOST:PORT...`.

Each store gets a client that caches the key `n`. For each line of its standard input, which holds
the number just written, every client must come to return that number from its cache, and never an
older one again. A store that is named after the number has been killed.
"""

import sys
import time

from redis import Redis, RedisCluster
from redis.cache import CacheConfig
from redis.exceptions import RedisClusterException, RedisError

kind = {"proxy": Redis, "cluster": RedisCluster}[sys.argv[1]]
clients = {
    address: kind.from_url(f"redis://{address}", protocol=3, cache_config=CacheConfig())
    for address in sys.argv[2:]
}


def lookups(client):
    node = {"target_nodes": client.get_node_from_key("n")} if kind is RedisCluster else {}
    return client.info("commandstats", **node).get("cmdstat_get", {}).get("calls")


def caches(client, number):
    """Whether the client returns the number, ten more times without asking the server."""
    if int(client.get("n")) != number:
        return False
    before = lookups(client)
    assert [int(client.get("n")) for _ in range(10)] == [number] * 10
    return lookups(client) == before


for line in sys.stdin:
    number, *killed = line.split()
    for address in killed:
        del clients[address]
    deadline = time.monotonic() + 60
    for address, client in clients.items():
        failure = None
        while True:
            try:
                if caches(client, int(number)):
                    break
            except (RedisError, RedisClusterException) as error:
                failure = error
            assert time.monotonic() < deadline, f"{address} never cached {number}: {failure}"
            time.sleep(0.001)
    print(number, flush=True)
