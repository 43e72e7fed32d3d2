"""Celery with its broker in database 0 and its results in database 1."""

import os

from celery import Celery, chord

from journal import URL, produce, record

app = Celery("celery_app", broker=f"{URL}/0", backend=f"{URL}/1")
app.conf.update(task_acks_late=True, worker_prefetch_multiplier=1)
if tag := os.environ.get("HASH_TAG"):
    app.conf.broker_transport_options = {"global_keyprefix": tag}
    app.conf.result_backend_transport_options = {"global_keyprefix": tag}


@app.task(name="double")
def double(number: int) -> int:
    record(f"done {number}")
    return 2 * number


@app.task(name="total")
def total(numbers: list[int]) -> int:
    return sum(numbers)


if __name__ == "__main__":
    produce(double.delay)
    # The result arrives by pub/sub.
    assert double.delay(-21).get(timeout=120) == -42
    # A chord uses several keys of the result backend together.
    assert chord([double.s(-1), double.s(-2)])(total.s()).get(timeout=120) == -6
