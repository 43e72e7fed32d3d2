"""redis-py's Lock: each number is a lock, which must have the same owner at the end."""

from redis import Redis
from redis.lock import Lock

from journal import URL, produce, record

client = Redis.from_url(URL)
held: dict[int, Lock] = {}


def lock(number: int) -> Lock:
    return client.lock(f"lock:{number}", timeout=3600, blocking=False)


def hand_over(number: int) -> None:
    first, second = lock(number), lock(number)
    assert first.acquire()
    assert not second.acquire()
    assert first.extend(60)
    first.release()
    assert second.acquire()
    held[number] = second


for taken in produce(hand_over):
    assert not lock(taken).acquire()
    assert held[taken].reacquire()
    held[taken].release()
    assert not held[taken].locked()
    record(f"done {taken}")
