"""Celery with its broker in database 0 and its results in database 1."""

from celery import Celery

from journal import URL, produce, record

app = Celery("celery_app", broker=f"{URL}/0", backend=f"{URL}/1")
app.conf.update(task_acks_late=True, worker_prefetch_multiplier=1)


@app.task(name="double")
def double(number: int) -> int:
    record(f"done {number}")
    return 2 * number


if __name__ == "__main__":
    produce(double.delay)
    # The result arrives by pub/sub.
    assert double.delay(-21).get(timeout=120) == -42
