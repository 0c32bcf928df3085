"""The section about the overshoot and utilisation of real nodes."""

from collections.abc import Iterator
from dataclasses import dataclass

from .page import Json, Reader, Section, shell, table

BY_SIZE = "--members {}"
# The options of each column of the first table.
SIZES = {
    f"N = {members}{label}": BY_SIZE.format(members) + option
    for members in (3, 10)
    for label, option in (("", ""), (", balanced", " --balanced"))
}
ALGORITHMS = (
    "token-bucket",
    "leaky-bucket",
    "leaky-queue",
    "fixed-window",
    "sliding-window",
    "sliding-log",
)
BY_ALGORITHM = "--members 3 --algorithm {}"


def accuracy(report: Json) -> str:
    run = report["contenders"][0]["runs"][0]
    if not run["counts"]:
        return "*did not count*"
    # A negative value means that even the worst window stayed below the limit.
    overshoot = max(0, run["excess"]["certain"]["percent_of_burst"])
    return f"{overshoot:.1f}; {run['usage']['percent']:.1f}"


@dataclass(frozen=True)
class Row:
    """A workload. Rows with equal arguments share their runs."""

    label: str
    arguments: str

    def command(self, options: str) -> str:
        return f"rlbench overshoot {self.arguments} {options}"

    def cell(self, reader: Reader, options: str) -> str:
        return reader.report(self.command(options), accuracy)

    def columns(self, cells: dict[str, str]) -> Json:
        return {"workload": self.label, **cells, "ARGUMENTS": f"`{self.arguments}`"}


FAR_ABOVE = Row("20 × the rate", "steady --load 20 --seconds 4")
SIZE_ROWS = [
    FAR_ABOVE,
    Row("a whole burst on every node at once", "burst --seconds 4"),
    Row("a client changes its node every 250 ms", "rotating --seconds 6"),
    Row("one node partitioned for 3 s", "steady --seconds 8 --cut a@2s..5s"),
    Row("one node killed, restarted after 2 s", "steady --seconds 8 --kill a@2s..4s"),
]
ALGORITHM_ROWS = [
    FAR_ABOVE,
    Row("bursts on every node around a window's edge", "window-edge --seconds 4"),
]


def by_size(reader: Reader) -> Iterator[str]:
    yield shell(f"rlbench overshoot ARGUMENTS {BY_SIZE.format('N')} [--balanced]")
    yield table(
        row.columns({label: row.cell(reader, it) for label, it in SIZES.items()})
        for row in SIZE_ROWS
    )


def by_algorithm(reader: Reader) -> Iterator[str]:
    yield shell(f"rlbench overshoot ARGUMENTS {BY_ALGORITHM.format('NAME')}")
    yield table(
        row.columns(
            {name: row.cell(reader, BY_ALGORITHM.format(name)) for name in ALGORITHMS}
        )
        for row in ALGORITHM_ROWS
    )


def overshoot(reader: Reader) -> Iterator[str]:
    yield from by_size(reader)
    yield from by_algorithm(reader)


SECTIONS = [
    Section(
        "Overshoot",
        """N real nodes share a token bucket of 1,000/s with a burst of 1,000, under a
        load of 1.5 × the rate unless the row gives another. It has the default
        settings, or no overdraft where the column says *balanced*. A cell shows
        *overshoot in % of the burst; admitted checks in % of an exact limiter's* for
        one run. Nodes and load share the machine, so ten nodes may admit less than
        they would on their own hosts. The second table judges each algorithm by its
        own definition of the limit.""",
        [
            *(row.command(it) for row in SIZE_ROWS for it in SIZES.values()),
            *(
                row.command(BY_ALGORITHM.format(name))
                for row in ALGORITHM_ROWS
                for name in ALGORITHMS
            ),
        ],
        overshoot,
    ),
]
