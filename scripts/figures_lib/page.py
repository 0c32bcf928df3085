"""Building blocks of the Markdown page."""

import json
import re
import textwrap
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self, TypeVar

from .runner import Procedure, Store

Json = dict[str, Any]
Parsed = TypeVar("Parsed")
NOT_MEASURED = "*not measured*"
NOT_PLANNED = "-"


@dataclass
class Reader:
    """Renders stored results, and records the commands that have no usable result."""

    store: Store
    gaps: set[str] = field(default_factory=set)
    # Why each unreadable result could not be rendered.
    unreadable: list[str] = field(default_factory=list)

    def read(self, command: str, parse: Callable[[str], Parsed]) -> Parsed | None:
        result = self.store.load(command)
        if result is None:
            self.gaps.add(command)
            return None
        try:
            return parse(result.stdout)
        except (LookupError, TypeError, ValueError, ZeroDivisionError) as error:
            self.unreadable.append(f"cannot read {self.store.path(command)}: {error!r}")
            return None

    def text(self, command: str, render: Callable[[str], str]) -> str:
        text = self.read(command, render)
        return NOT_MEASURED if text is None else text

    def report(self, command: str, render: Callable[[Json], str]) -> str:
        return self.text(command, lambda output: render(json.loads(output)))

    def block(self, command: str, render: Callable[[Json], str]) -> str:
        """Renders a command and its figures."""
        return f"{shell(command)}\n\n{self.report(command, render)}"

    def tables(self, command: str) -> str:
        """Renders a command and the Markdown that it has printed."""
        return f"{shell(command)}\n\n{self.text(command, without_goals)}"


@dataclass(frozen=True)
class Section:
    """A heading of the page, with the commands that measure it."""

    title: str
    method: str
    commands: Sequence[str]
    # The default shows the tables of each command.
    body: Callable[[Reader], Iterable[str]] | None = None
    # The binaries that the commands need. rlbench starts rlnode.
    programs: Sequence[str] = ("rlbench", "rlnode")
    # Measures in place of the command that begins with `scripts/figures`.
    procedure: Procedure | None = None

    @property
    def name(self) -> str:
        return self.title.lower().replace(" ", "-")

    def render(self, reader: Reader) -> str:
        body = self.body(reader) if self.body else map(reader.tables, self.commands)
        return "\n\n".join([f"## {self.title}", paragraph(self.method), *body])


@dataclass(frozen=True)
class ExistingPage:
    """The page before this run. A fresh clone has its text, but no stored results."""

    text: str

    @classmethod
    def read(cls, path: Path) -> Self:
        return cls(path.read_text(encoding="utf-8") if path.is_file() else "")

    def section(self, title: str) -> str | None:
        """The text of a section, if it has a table of figures."""
        for text in re.split(r"^(?=## )", self.text, flags=re.MULTILINE):
            if text.startswith(f"## {title}\n") and "|---" in text:
                return text.rstrip()
        return None

    def machines(self, title: str) -> list[str]:
        """The machines that measured a section."""
        if self.section(title) is None:
            return []
        line = r"^(?:Machine|- Machine for (.+?)): (.+)\.$"
        return [
            machine
            for titles, machine in re.findall(line, self.text, re.MULTILINE)
            if not titles or title in titles.split(", ")
        ]


def without_goals(output: str) -> str:
    """Drops a benchmark's table of goals, which only its developers need."""
    blocks = output.strip().split("\n\n")
    return "\n\n".join(it for it in blocks if not it.startswith("| goal |"))


def paragraph(text: str) -> str:
    return textwrap.fill(" ".join(text.split()), 120, break_on_hyphens=False)


def shell(command: str) -> str:
    return f"```sh\n{command}\n```"


def cell(value: object) -> str:
    """Formats a value. A fraction gets about three significant digits."""
    if isinstance(value, float):
        decimals = 0 if abs(value) >= 100 else 1 if abs(value) >= 10 else 2
        return f"{value:,.{decimals}f}"
    if isinstance(value, int):
        return f"{value:,}"
    return NOT_PLANNED if value is None else str(value)


def table(rows: Iterable[Json]) -> str:
    """Renders rows that map each column's heading to a value."""
    body = list(rows)
    headings = list(body[0])
    lines = [headings, *([cell(row[key]) for key in headings] for row in body)]
    header, *rest = (f"| {' | '.join(line)} |" for line in lines)
    return "\n".join([header, "|---" * len(headings) + "|", *rest])
