"""A client that writes throughout a scenario, and checks every acknowledged write."""

import json
import math
import select

from machine import Machine


class Client:
    """Runs `writer.py` with these arguments."""

    def __init__(self, machine: Machine, arguments: str) -> None:
        self.process = machine.start(f"exec python3 dev/deploy/writer.py {arguments}")
        self.check(errors=False)

    def check(self, *, errors: bool = True, gap: float = math.inf, pause: bool = False) -> None:
        """Waits until writes succeed, and asserts that none was ever lost.

        `errors` and `gap` say what the client may have met since the last check. With `pause`, it
        writes nothing until the next one.
        """
        assert self.process.stdin and self.process.stdout
        print("pause" if pause else "check", file=self.process.stdin, flush=True)
        assert select.select([self.process.stdout], [], [], 240)[0], "writes have not resumed"
        line = self.process.stdout.readline()
        assert line.startswith("{"), line + self.process.communicate(timeout=10)[0]
        report = json.loads(line)
        print(f"    {report['acknowledged']} acknowledged, {report['lost']} lost,",
              f"{len(report['errors'])} errors, longest gap {report['longest_gap']:.1f} s",
              flush=True)
        assert report["lost"] == 0
        assert errors or not report["errors"], report["errors"]
        assert report["longest_gap"] <= gap, report
