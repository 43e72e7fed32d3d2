"""Dramatiq, whose broker is one Lua script."""

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend
from redis import Redis

from journal import URL, produce, record

# With the defaults, the messages of a dead worker return after minutes.
broker = RedisBroker(url=URL, heartbeat_timeout=5000, maintenance_chance=100_000)
# The default of five seconds would also end the wait for a result.
results = Redis.from_url(URL, socket_timeout=None)
broker.add_middleware(Results(backend=RedisBackend(client=results)))
dramatiq.set_broker(broker)


@dramatiq.actor(store_results=True, min_backoff=100, max_backoff=1000)
def double(number: int) -> int:
    record(f"done {number}")
    return 2 * number


if __name__ == "__main__":
    produce(double.send)
    # The result arrives by BRPOPLPUSH.
    assert double.send(-21).get_result(block=True, timeout=120_000) == -42
