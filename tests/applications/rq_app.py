"""RQ with one queue, which its worker reads with BLMOVE."""

from redis import Redis
from rq import Queue

from journal import URL, produce, record


def double(number: int) -> int:
    record(f"done {number}")
    return 2 * number


if __name__ == "__main__":
    # The default of five seconds would also end the wait for a result.
    queue = Queue(connection=Redis.from_url(URL, socket_timeout=None))
    produce(lambda number: queue.enqueue("rq_app.double", number))
    # The result arrives in a stream.
    result = queue.enqueue("rq_app.double", -21).latest_result(timeout=120)
    assert result is not None and result.return_value == -42, result
