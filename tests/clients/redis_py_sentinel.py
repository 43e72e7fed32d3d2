"""redis-py configured for Sentinel: `redis_py_sentinel.py HOST:PORT...`.

Adds numbers to a set until its standard input is closed, then checks that every acknowledged one is
there, and prints the port of the store that it talks to.
"""

import select
import sys

from redis.exceptions import RedisError
from redis.sentinel import Sentinel

addresses = [(host, int(port)) for host, port in (it.split(":") for it in sys.argv[1:])]
sentinels = {"socket_timeout": 3, "retry": None}
client = Sentinel(addresses, sentinel_kwargs=sentinels, socket_timeout=5).master_for("mymaster")

acknowledged = set()
number = 0
while not select.select([sys.stdin], [], [], 0.005)[0]:
    number += 1
    try:
        client.sadd("python", number)
        acknowledged.add(number)
    except RedisError:
        pass

lost = acknowledged - {int(it) for it in client.smembers("python")}
assert not lost, f"lost: {lost}"
print(client.info("server")["tcp_port"])
