"""The section about real nodes under many keys."""

from collections.abc import Iterator

from .cost import with_ratios
from .page import Json, Reader, Section, table

LAN = "--members 3,8"
# Two CPUs carry 16 members only under a lighter load.
LARGE_LAN = "--members 16 --rate 100"
DISTANT = "--members 3,9 --round-trip 40ms,150ms"
NEW_KEYS = "rlbench fleet new-keys --limit 5/15m,10/s"
BURSTS = "rlbench fleet bursts --seconds 3"
LATENCY = (
    "rlbench fleet zipf --limit 10/s,100/s --rate 5000 --max-wait node"
    " --seconds 3 --runs 3"
)
COMMANDS = [
    f"{NEW_KEYS} --members 3,8,16",
    f"{NEW_KEYS} {DISTANT}",
    *(f"{BURSTS} {clusters}" for clusters in (LAN, LARGE_LAN, DISTANT)),
    LATENCY,
]


def row(run: Json) -> Json:
    clients, nodes = run["clients"], run["nodes"]
    case = {
        "N": run["members"],
        "round trip, ms": round(run["round_trip_ms"]),
        "limit": f"`{run['limit']}`",
    }
    figures = {
        "needless denials, %": run["needless_percent"],
        "in bursts, %": run["needless_percent_of_bursts"],
        "overshoot, units": clients["overshoot_units"],
        "utilisation, %": clients["utilisation_percent"],
        "p50, ms": clients["p50_ms"],
        "p99, ms": clients["p99_ms"],
        "deferred, %": nodes["deferred_percent"],
        "batches/s": nodes["batches_per_s"],
        "hot buckets": round(nodes["hot_buckets"]),
        "CPU, %": nodes["cpu_percent"],
    }
    if run["counts"]:
        return case | figures
    return case | dict.fromkeys(figures) | {"needless denials, %": "*did not count*"}


def runs(report: Json) -> str:
    program = report["programs"][0]
    return with_ratios(program, table(map(row, program["runs"])))


def fleet(reader: Reader) -> Iterator[str]:
    for command in COMMANDS:
        yield reader.block(command, runs)


SECTIONS = [
    Section(
        "Fleet",
        """Real nodes get single checks of many keys, 300 per second and loaded node
        unless the command gives a rate. `new-keys` loads one node. `zipf` loads all
        nodes, and `bursts` adds new keys that use up to their burst. Callers wait for
        up to 50 ms and four round trips, except in the last table. Needless denials
        are in % of the checks of keys that never exceed their limit. Batches, hot
        buckets and CPU are means per node. A run does not count if it saturates the
        machine. [bench/README.md](../../bench/README.md#fleet) has the method.""",
        COMMANDS,
        fleet,
    )
]
