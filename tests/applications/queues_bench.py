"""Adds jobs to a new Celery or RQ queue and then runs them, in 32 processes each.

Usage: queues_bench.py celery|rq PORT JOBS
"""

import multiprocessing
import os
import signal
import sys
import time
import uuid
from collections.abc import Callable

from celery import Celery
from redis import Redis
from rq import Queue, SimpleWorker

PROCESSES = 32
PATIENCE = 300

framework, port, jobs = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
name = uuid.uuid4().hex[:8]
url = f"redis://127.0.0.1:{port}"
forks = multiprocessing.get_context("fork")
done = forks.Semaphore(0)

app = Celery("bench", broker=f"{url}/0", backend=f"{url}/1")
app.conf.update(task_acks_late=True, task_default_queue=name)


def double(number: int) -> int:
    done.release()
    return 2 * number


task = app.task(name="double")(double)


def produce(first: int) -> None:
    queue = Queue(name, connection=Redis.from_url(url))
    for number in range(first, jobs, PROCESSES):
        if framework == "rq":
            queue.enqueue("queues_bench.double", number)
        else:
            task.delay(number)


def work(number: int) -> None:
    if framework == "rq":
        SimpleWorker([name], connection=Redis.from_url(url)).work(logging_level="ERROR")
    else:
        alone = ["--without-gossip", "--without-mingle", "--without-heartbeat"]
        app.worker_main(["--quiet", "worker", "--pool=solo", f"--hostname=w{number}", *alone])


def start(target: Callable[[int], None]) -> list[multiprocessing.Process]:
    processes = [forks.Process(target=target, args=(it,), daemon=True) for it in range(PROCESSES)]
    for process in processes:
        process.start()
    return processes


if __name__ == "__main__":
    # RQ imports a job's function by name, and must find this module and its semaphore.
    sys.modules["queues_bench"] = sys.modules[__name__]
    for producer in start(produce):
        producer.join()
        if producer.exitcode != 0:
            sys.exit("a producer has failed")
    workers, deadline = start(work), time.monotonic() + PATIENCE
    is_done = all(done.acquire(timeout=deadline - time.monotonic()) for _ in range(jobs))
    # The last jobs still store their results.
    time.sleep(1)
    for worker in workers:
        os.kill(worker.pid, signal.SIGKILL)
    if not is_done:
        sys.exit(f"the jobs did not end in {PATIENCE} s")
