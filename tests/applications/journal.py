"""What the Python programs share. tests/it/applications.rs describes the journal."""

import os
import sys
from collections.abc import Callable

URL: str = os.environ["REDIS_URL"]


def record(line: str) -> None:
    """Appends with one write, so the lines of several processes do not mix."""
    with open("journal", "a", encoding="utf-8") as journal:
        journal.write(line + "\n")


def produce(submit: Callable[[int], object]) -> list[int]:
    """Submits each number on standard input once. Returns those that were acknowledged."""
    acknowledged = []
    for number in map(int, sys.stdin):
        try:
            submit(number)
        except AssertionError:
            raise
        except Exception as error:  # Each framework wraps the client's errors in its own.
            record(f"failed {number} {type(error).__name__} {str(error)!r}")
        else:
            acknowledged.append(number)
            record(f"acknowledged {number}")
    return acknowledged
