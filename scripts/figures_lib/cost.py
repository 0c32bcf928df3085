"""The sections about the cost of the limiter, of nodes, of storage and reservations."""

from collections.abc import Iterator

from .page import Json, Reader, Section, cell, table

CORE = "rlbench core"
INSTRUCTIONS = "rlbench instructions"
MEMBER = "rlbench member --pin 0:1"
IDLE = "rlbench idle"
STORAGE = "rlbench storage --rate 20000 --pin 0:1"
RESERVATIONS = "rlbench reservations --pin 0:1"

NODES = {"alone": "standalone", "member": "member of three"}
LIMIT_CASES = ("limits", "matching")


def with_ratios(report: Json, *tables: str) -> str:
    """Appends the ratios that rlbench reports, which the tables do not determine."""
    # rlbench lists them among its goals. The other goals repeat a cell of the tables.
    ratios = [
        {"ratio": goal["what"], "measured": goal["measured"]}
        for goal in report["goals"]
        if " / " in goal["what"]
    ]
    return "\n\n".join([*tables, table(ratios)] if ratios else tables)


def times(report: Json) -> str:
    cases = [case for case in report["cases"] if case["case"] not in LIMIT_CASES]
    blank = dict.fromkeys(row["variant"] for case in cases for row in case["variants"])
    by_keys = table(
        {"keys": case["keys"], "threads": case["threads"]}
        | blank
        | {row["variant"]: row["ns_per_check"] for row in case["variants"]}
        for case in cases
    )
    by_limits = table(
        {
            "a million keys, one thread": row["variant"],
            "ns/check": row["ns_per_check"],
            "/ one limit": row["ratios"]["single"],
        }
        for case in report["cases"]
        for row in case["variants"]
        if case["case"] in LIMIT_CASES and row["variant"] != "single"
    )
    return with_ratios(report, by_keys, by_limits)


def instructions(report: Json) -> str:
    return table(
        {
            "variant": row["variant"],
            "instructions per check": row["check"],
            "per bucket in a sync round": row["sync"],
        }
        for row in report["variants"]
    )


def core(reader: Reader) -> Iterator[str]:
    yield reader.block(CORE, times)
    yield reader.block(INSTRUCTIONS, instructions)


def member(report: Json) -> str:
    costs = table(
        {
            "node": label,
            "checks/s": report[node]["checks_per_s"],
            "CPU µs/check": report[node]["cpu_us_per_check"],
            "bytes/key while filling": report[node]["filling_bytes_per_key"],
            "just filled": report[node]["filled_bytes_per_key"],
            "at the highest memory": report[node]["highest_bytes_per_key"],
            "settled": report[node]["settled_bytes_per_key"],
        }
        for node, label in NODES.items()
    )
    peer_us = cell(report["peer_cpu_us_per_delta"])
    costs += f"\n\nA peer takes {peer_us} µs of CPU for each delta that it receives."
    if hot := report["hot_buckets_left"]:
        costs += f"\n\nThe member had not settled: {hot:,} buckets were still hot."
    return with_ratios(report, costs)


def idle(report: Json) -> str:
    return table(
        {
            "node": label,
            "start to first answer, ms": report[node]["first_answer_ms"],
            "resident MiB": report[node]["resident_mib"],
            "CPU %": report[node]["cpu_percent"],
            "wake-ups/s": report[node]["wakeups_per_s"],
        }
        for node, label in NODES.items()
    )


def storage(report: Json) -> str:
    return table(
        {
            "buckets": case["keys"],
            "after a restart": case["restored_keys"],
            "files, MB": case["file_bytes"] / 1e6,
            "start, ms": case["start_ms"],
            "writer CPU, ms/s": case["writer_cpu_ms_per_s"],
            "p99 without storage, µs": case["plain"]["p99_us"],
            "with it": case["storing"]["p99_us"],
        }
        for case in report["cases"]
    )


def reservations(report: Json) -> str:
    return table(
        {
            "node": name,
            "check, µs": report[node]["check_us"],
            "reserve": report[node]["reserve_us"],
            "renew": report[node]["renew_us"],
            "commit": report[node]["commit_us"],
            "check while all are open": report[node]["check_while_open_us"],
            "bytes per reservation": report[node]["bytes"],
            "idle CPU while open, %": report[node]["idle_percent"],
        }
        for node, name in {**NODES, "peer": "its peer"}.items()
    )


SECTIONS = [
    Section(
        "Core",
        """rlnode's limiter, governor 0.10.4 and rateguard 0.7.4 take turns in one
        process, without sockets. Times are nanoseconds per check and thread, and a
        member's include its sync rounds. Ratios are medians of the ratios within
        rounds. [bench/README.md](../../bench/README.md#core) defines the variants.""",
        [CORE, INSTRUCTIONS],
        core,
        programs=["rlbench", "rlbench-core"],
    ),
    Section(
        "Member",
        """A standalone node and a member take turns under the same load: a million
        keys in UDP frames of 64. CPU time and resident memory are those of the whole
        process. Memory has settled once no bucket is hot and the sweep has run.""",
        [MEMBER],
        lambda reader: [reader.block(MEMBER, member)],
    ),
    Section(
        "Idle",
        """The nodes have one limit, no keys and no clients. The startup time is the
        median of 11 starts, until the first decision over UDP.""",
        [IDLE],
        lambda reader: [reader.block(IDLE, idle)],
    ),
    Section(
        "Storage",
        """A node with `[storage]` and one without take turns under 20,000 single checks
        per second over UDP. Nearly every check changes another bucket. The writer
        shares one CPU with the node's worker, which is the worst case for latency.""",
        [STORAGE],
        lambda reader: [reader.block(STORAGE, storage)],
    ),
    Section(
        "Reservations",
        """100,000 reservations are open at once. Each has a rate, a budget and a slot.
        Times are the CPU time of the whole process per call, at 20,000 calls per
        second in frames of 64.""",
        [RESERVATIONS],
        lambda reader: [reader.block(RESERVATIONS, reservations)],
    ),
]
