"""The sections that come from the simulator."""

import re
from collections.abc import Iterator
from functools import partial
from itertools import product

from .page import NOT_MEASURED, Json, Reader, Section, shell, table
from .runner import ROOT

FINDS = "crates/sim/src/attack/finds.txt"
# The simulator writes the category of each find as a comment above it.
FIND = re.compile(
    r"^# N=(\d+), (\w+), (\w+), a (large|small) burst\n(?:attack|search) (\d+) ",
    re.MULTILINE,
)
TABLES = [
    "rlnode-sim table " + " ".join(map(str, range(1, 19))) + " N=2 N=3 N=5 N=10",
    "rlnode-sim table algorithms N=3",
]
FLEETS = [
    "rlnode-sim fleet 100/s zipf N=3 N=8 N=32 N=64 seconds=2",
    "rlnode-sim fleet zipf checks=1000 N=8 N=64 seconds=2",
    "rlnode-sim fleet new N=8 N=64 seconds=2",
    "rlnode-sim fleet checks=1000 N=9 rtt=10 rtt=150",
    "rlnode-sim fleet zipf N=9 rtt=150 seconds=2",
    "rlnode-sim fleet zipf N=9 rtt=150 seconds=2 --algorithm sliding-window",
]
SICK_FLEETS = [
    (
        "rlnode-sim fleet 5/15m 100/min zipf checks=125 seconds=2 N=8"
        " stall death lag far skipping waiting"
    ),
    "rlnode-sim fleet zipf checks=125 seconds=20 N=8 loss skipping waiting",
    (
        "rlnode-sim fleet 5/15m zipf checks=30 seconds=2 N=32"
        " three-stalls skipping waiting"
    ),
    "rlnode-sim fleet 5/15m zipf checks=15 seconds=2 N=64 stall death skipping waiting",
    "rlnode-sim fleet 5/15m 100/min floods seconds=2 N=3 N=8 stall slow-link lag",
]


def attacks(reader: Reader) -> Iterator[str]:
    text = (ROOT / FINDS).read_text(encoding="utf-8")
    # A figure is in thousandths of a large burst, or in units of a small one.
    worst: dict[tuple[int, str, str, str], int] = {}
    for nodes, mode, family, scale, figure in FIND.findall(text):
        key = (int(nodes), mode, family, scale)
        worst[key] = max(int(figure), worst.get(key, 0))

    rows = []
    for size in sorted({key[0] for key in worst}):
        row: Json = {"N": size}
        for mode, family in product(("balanced", "fast"), ("undisturbed", "disturbed")):
            large = worst.get((size, mode, family, "large"))
            small = worst.get((size, mode, family, "small"), NOT_MEASURED)
            percent = NOT_MEASURED if large is None else f"{large / 10:.1f} %"
            row[f"`{mode}`, {family}"] = f"{percent}; {small}"
        rows.append(row)

    yield shell(
        "rlnode-sim attack 16 N=3    # a new search; the table shows stored finds"
    )
    if not rows:
        reader.gaps.add(FINDS)
    yield table(rows) if rows else NOT_MEASURED


def shortened(output: str) -> str:
    """Copies a table, without the reference rows and the size that was not run."""
    rows = [line[1:-1].split("|") for line in output.splitlines() if line]
    if rows[0][0].strip() == "requirement":
        rows = [row[:2] + row[3:-1] for row in rows if row[2].strip() != "reference"]
    return "\n".join(f"|{'|'.join(row)}|" for row in rows)


def tables(commands: list[str], reader: Reader) -> Iterator[str]:
    for command in commands:
        yield shell(command)
        yield reader.text(command, shortened)


SECTIONS = [
    Section(
        "Fleets in the simulator",
        """Every member gets the stated checks per second, and honest bursts come on
        top. *Needless* denials are in % of the checks of keys that never exceed their
        limit, and `share` is in % of all denials. Overshoot is the worst of any key, in
        units. Batches are per member, and messages per member and peer.
        [simulation.md](simulation.md#fleets) has the method.""",
        FLEETS,
        partial(tables, FLEETS),
        parallel=True,
        programs=["rlnode-sim"],
    ),
    Section(
        "A sick host",
        """The same simulated fleets with a [fault](simulation.md#fleets), on a LAN and
        with the default wait of 8 ms. Denials and times are those of honest keys at
        healthy members. *Waiting* is `wait_for_late_peers = true`.""",
        SICK_FLEETS,
        partial(tables, SICK_FLEETS),
        parallel=True,
        programs=["rlnode-sim"],
    ),
    Section(
        "Attacks",
        f"""The simulator searches for the worst overshoot without failures
        (*undisturbed*) and with up to four (*disturbed*), and
        [finds.txt](../../{FINDS}) stores the results. A cell shows *% of the burst, for
        bursts of 100 or more; units, for smaller bursts*. A finite search gives only
        lower bounds, and the searches for 32 and 50 nodes were very short.""",
        [],
        attacks,
        programs=[],
    ),
    Section(
        "Simulation",
        """The simulator runs the real code on virtual clocks and a virtual network, so
        these figures do not depend on the machine. The defaults are a rate r of
        1,000/s, a burst B of 1,000, a one-way delay of 1 ms, a `sync_interval` D of
        200 ms and a `max_wait` of 5 ms. Overshoot is the worst of all seeds in % of B,
        utilisation is the worst in % of what an exact limiter admits, and level errors
        are in units. A load of 1.5x is 1.5 times r. A cell lists the figures of its row
        in their order, and an empty cell was not run. The simulator
        [enforces](simulation.md#requirements) every bound in the first table.""",
        TABLES,
        partial(tables, TABLES),
        parallel=True,
        programs=["rlnode-sim"],
    ),
]
