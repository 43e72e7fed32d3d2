"""Reads commands from the manual, and types them on a machine."""

import re

from machine import SOURCES, Machine


def page(name: str) -> str:
    return (SOURCES / "docs" / f"{name}.md").read_text()


def block(name: str, words: str) -> str:
    """The one code block of a page that contains these words."""
    found = [text for text in page(name).split("```")[1::2] if words in text]
    assert len(found) == 1, f"{name}.md has {len(found)} blocks with {words!r}"
    # The packages are built already.
    return found[0].split("\n", 1)[1].replace("make dist && ", "")


def type_block(machine: Machine, text: str) -> str:
    """Runs a block. The variables that it sets stay set for later commands."""
    names = [
        name
        for line in re.findall(r"^(?:export |[A-Z]+=\S+ [A-Z]+=).*", text, re.MULTILINE)
        for name in re.findall(r"\b([A-Z_]+)=", line)
    ]
    output = machine.run(f"{text}\ndeclare -p HOME {' '.join(names)} >/run/typed")
    machine.profile += "\n" + machine.run("cat /run/typed")
    return output


def type_console(machine: Machine, text: str) -> None:
    """Repeats each command of a transcript until it prints what the page shows."""
    for step in f"\n{text}".split("\n$ ")[1:]:
        command, _, expected = step.partition("\n")
        if expected.startswith("NEOMETA_READY"):
            # The reader presses Ctrl-C when the server is ready.
            command = f"set -m; {command} | (head -n 1; pkill -INT -x neometa; cat)"
        machine.until(command, expected.strip())
