"""streaQ, which loads a function library and keeps its tasks in a stream."""

from anyio.from_thread import start_blocking_portal
from streaq import Worker

from journal import URL, produce, record

# A task whose fetch got no reply runs once it has been idle for this many seconds.
worker: Worker[None] = Worker(redis_url=URL, idle_timeout=3)


@worker.task
async def double(number: int) -> int:
    record(f"done {number}")
    return 2 * number


async def enqueue(number: int) -> None:
    await double.enqueue(number)


async def check_result() -> None:
    # The result is announced in a channel.
    task = await double.enqueue(-21)
    result = await task.result(timeout=120)
    assert result.success and result.result == -42, result


if __name__ == "__main__":
    with start_blocking_portal() as portal, portal.wrap_async_context_manager(worker):
        produce(lambda number: portal.call(enqueue, number))
        portal.call(check_result)
