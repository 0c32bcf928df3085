"""The sections about the overshoot and utilisation of real nodes."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial

from .page import NOT_MEASURED, NOT_PLANNED, Json, Reader, Section, shell, table

SIZES = (2, 3, 5, 10)
MAIN_SIZES = (3, 10)
ALGORITHMS = (
    "token-bucket",
    "leaky-bucket",
    "leaky-queue",
    "fixed-window",
    "sliding-window",
    "sliding-log",
)
LIMITERS = ("rlnode", "static split", "redis", "rateguard")
BY_SIZE = "--members {}"
BY_ALGORITHM = "--members 3 --algorithm {}"
WITH_OTHERS = "--members 10 --beside static,redis,rateguard"


def accuracy(run: Json) -> str:
    # A negative value means that even the worst window stayed below the limit.
    overshoot = max(0, run["excess"]["certain"]["percent_of_burst"])
    return f"{overshoot:.1f}; {run['usage']['percent']:.1f}"


def false_denials(run: Json) -> str:
    return f"{run['usage']['false_denials']:,}"


def fairness(run: Json) -> str:
    return f"{run['usage']['jain']:.3f}"


def quiet_nodes(run: Json) -> str:
    return f"{run['usage']['quiet_percent']:.1f}"


def first_second(run: Json) -> str:
    return f"{run['usage']['first_second_percent']:.1f}"


def burst_times(run: Json) -> str:
    sent = max(burst["sent_ms"] for burst in run["bursts"])
    decided = max(burst["decided_ms"] for burst in run["bursts"])
    return f"{sent:.1f}; {decided:.0f}"


def page_load(run: Json) -> str:
    usage, waits = run["usage"], run["waits"]
    admitted = 100 * usage["allowed"] / (usage["allowed"] + usage["denied"])
    wait = f"{waits['waited_p99_ms']:.1f}" if waits["waited"] else "no wait"
    return f"{admitted:.1f}; {wait}"


@dataclass(frozen=True)
class Row:
    """A workload and the figure to show. Rows with equal arguments share their runs."""

    label: str
    arguments: str
    figure: Callable[[Json], str] = accuracy
    # Most rows skip two sizes to keep the whole measurement short.
    sizes: tuple[int, ...] = MAIN_SIZES

    def command(self, options: str) -> str:
        return f"rlbench overshoot {self.arguments} {options}"

    def cell(self, reader: Reader, options: str, limiter: str = "rlnode") -> str:
        return reader.report(self.command(options), partial(self.extract, limiter))

    def extract(self, limiter: str, report: Json) -> str:
        if any(skipped["name"] == limiter for skipped in report["skipped"]):
            return NOT_MEASURED
        runs = {side["name"]: side["runs"][0] for side in report["contenders"]}
        run = runs[limiter]
        return self.figure(run) if run["counts"] else "*did not count*"

    def columns(self, cells: dict[str, str]) -> Json:
        return {"workload": self.label, **cells, "ARGUMENTS": f"`{self.arguments}`"}


BELOW = Row("0.95 × the rate", "steady --load 0.95 --seconds 5", sizes=SIZES)
ABOVE = Row("1.5 × the rate", "steady --load 1.5 --seconds 6", sizes=SIZES)
FAR_ABOVE = Row("20 × the rate", "steady --load 20 --seconds 4", sizes=SIZES)
BURST = Row("a whole burst on every node at once", "burst --seconds 4", sizes=SIZES)
ROTATING = Row("a client changes its node every 250 ms", "rotating --seconds 6")
FIRST_SECOND = Row(
    "sudden load on one node: utilisation of the first second",
    "first-second --seconds 2",
    first_second,
)
CUT = Row("one node partitioned for 3 s", "steady --seconds 8 --cut a@2s..5s")
KILL = Row("one node killed, restarted after 2 s", "steady --seconds 8 --kill a@2s..4s")
MAIN_ROWS = [FAR_ABOVE, BURST, ROTATING, CUT, KILL]
OVERSHOOT_ROWS = [
    BELOW,
    Row("the same: false denials", BELOW.arguments, false_denials, SIZES),
    ABOVE,
    Row("the same: Jain's fairness index", ABOVE.arguments, fairness, SIZES),
    FAR_ABOVE,
    Row("the same: Jain's fairness index", FAR_ABOVE.arguments, fairness, SIZES),
    BURST,
    Row("the same: ms to send; ms to decide", BURST.arguments, burst_times, SIZES),
    Row("usage just below an early flush, then a burst", "near-theta --seconds 4"),
    Row(
        "one node is flooded: % admitted on the others",
        "flooder --seconds 8",
        quiet_nodes,
        SIZES,
    ),
    Row(
        "8 checks at once, burst 20: % admitted; p99 of the waits in ms",
        "page-load --seconds 4",
        page_load,
    ),
    Row("a small limit: 20/s, burst 20", "small --seconds 6"),
    ROTATING,
    FIRST_SECOND,
    CUT,
    KILL,
    Row(
        "one node paused twice for 0.4 s",
        "steady --seconds 6 --pause a@2s..2400ms --pause a@4s..4400ms",
    ),
    Row("10 % packet loss", "steady --seconds 6 --loss 10% --delay 1ms"),
    Row("30 % packet loss", "steady --seconds 6 --loss 30% --delay 1ms"),
]
ALGORITHM_ROWS = [
    FAR_ABOVE,
    Row("bursts on every node around a window's edge", "window-edge --seconds 4"),
]
LIMITER_ROWS = [BURST, ROTATING, FIRST_SECOND]


def by_size(rows: list[Row], sizes: tuple[int, ...], reader: Reader) -> Iterator[str]:
    def cell(row: Row, size: int) -> str:
        if size not in row.sizes:
            return NOT_PLANNED
        return row.cell(reader, BY_SIZE.format(size))

    yield shell(f"rlbench overshoot ARGUMENTS {BY_SIZE.format('N')}")
    yield table(
        row.columns({f"N = {size}": cell(row, size) for size in sizes}) for row in rows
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
    yield from by_size(MAIN_ROWS, MAIN_SIZES, reader)
    yield from by_algorithm(reader)


def by_limiter(reader: Reader) -> Iterator[str]:
    yield shell(f"rlbench overshoot ARGUMENTS {WITH_OTHERS}")
    yield table(
        row.columns({name: row.cell(reader, WITH_OTHERS, name) for name in LIMITERS})
        for row in LIMITER_ROWS
    )


SECTIONS = [
    Section(
        "Overshoot",
        """N real nodes share a balanced token bucket of 1,000/s with a burst of 1,000,
        under a load of 1.5 × the rate unless the row gives another. A cell shows
        *overshoot in % of the burst; admitted checks in % of an exact limiter's* for
        one run. Nodes and load share the machine, so ten nodes may admit less than
        they would on their own hosts. The second table judges each algorithm by its
        own definition of the limit.""",
        [
            *(row.command(BY_SIZE.format(n)) for row in MAIN_ROWS for n in MAIN_SIZES),
            *(
                row.command(BY_ALGORITHM.format(name))
                for row in ALGORITHM_ROWS
                for name in ALGORITHMS
            ),
        ],
        overshoot,
    ),
    Section(
        "Workloads",
        """More workloads and sizes, with the limit and cells of the section Overshoot,
        unless the row names another figure. A dash marks a case that is left out.""",
        [row.command(BY_SIZE.format(n)) for row in OVERSHOOT_ROWS for n in row.sizes],
        partial(by_size, OVERSHOOT_ROWS, SIZES),
    ),
    Section(
        "Other limiters",
        """Each limiter gets the same requests on ten nodes, with the limit and cells of
        [Overshoot](#overshoot). A static split gives each node a tenth of the limit,
        and Redis is one central server. [rateguard](../../bench/rateguard/README.md)
        gives each node its own burst by design, which counts as overshoot here.""",
        [row.command(WITH_OTHERS) for row in LIMITER_ROWS],
        by_limiter,
    ),
]
