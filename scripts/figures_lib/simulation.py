"""The section on the simulator's stored attacks."""

import re
from collections.abc import Iterator

from .page import NOT_MEASURED, Json, Reader, Section, shell, table
from .runner import ROOT

FINDS = "crates/sim/src/attack/finds.txt"
# The simulator writes the category of each find as a comment above it.
FIND = re.compile(
    r"^# N=(\d+), (\w+), a (large|small) burst\n(?:attack|search) (\d+) ",
    re.MULTILINE,
)


def attacks(reader: Reader) -> Iterator[str]:
    text = (ROOT / FINDS).read_text(encoding="utf-8")
    # A figure is in thousandths of a large burst, or in units of a small one.
    worst: dict[tuple[int, str, str], int] = {}
    for nodes, family, scale, figure in FIND.findall(text):
        key = (int(nodes), family, scale)
        worst[key] = max(int(figure), worst.get(key, 0))

    rows = []
    for size in sorted({key[0] for key in worst}):
        row: Json = {"N": size}
        for family in ("undisturbed", "disturbed"):
            large = worst.get((size, family, "large"))
            small = worst.get((size, family, "small"), NOT_MEASURED)
            percent = NOT_MEASURED if large is None else f"{large / 10:.1f} %"
            row[family] = f"{percent}; {small}"
        rows.append(row)

    yield shell(
        "rlnode-sim attack 16 N=3    # a new search; the table shows stored finds"
    )
    if not rows:
        reader.gaps.add(FINDS)
    yield table(rows) if rows else NOT_MEASURED


SECTIONS = [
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
]
