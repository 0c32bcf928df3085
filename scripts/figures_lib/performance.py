"""The sections about a check inside a process, and about three limits."""

from collections.abc import Iterator

from .page import Json, Reader, Section, table

IN_PROCESS = "rlbench core 1k 1m --threads 1 --json"
VARIANTS = {
    "single": "rlnode",
    "batch": "rlnode, batches of 16",
    "member": "rlnode in a cluster",
    "governor-string": "governor",
    "governor-tuned": "governor, tuned",
}
THREE_LIMITS = (
    "rlbench load --three-limits --member --keys 100000 --zipf 1"
    " --redis --redis-server valkey-server --warmup 200ms --runs 7"
    " --listener udp --batch 64 --rate 50000 --idle-peers --pin 0:1"
    " --window 8 --duration 1s --settle 30s"
)


def times(report: Json) -> str:
    rows = []
    for case in report["cases"]:
        measured = {it["variant"]: it["ns_per_check"] for it in case["variants"]}
        cells = {label: measured[name] for name, label in VARIANTS.items()}
        rows.append({"keys": case["keys"], **cells})
    return table(rows)


def in_process(reader: Reader) -> Iterator[str]:
    yield reader.block(IN_PROCESS, times)


SECTIONS = [
    Section(
        "In process",
        """Nanoseconds per check of one token bucket inside a Rust program, on one thread.
        governor 0.10.4 has its default settings and `String` keys, or a faster hash and
        byte arrays when tuned. [rlbench/README.md](../../rlbench/README.md#core) has
        the method.""",
        [IN_PROCESS],
        in_process,
        programs=["rlbench", "rlbench-core"],
    ),
    Section(
        "Three limits",
        """Each check meets a bucket per key, a bucket per address and a calendar month.
        100,000 keys follow Zipf's law, and none exists beforehand. The servers take
        turns at 50,000 checks/s, in batches of 64. `redis` is Valkey with a script for
        the same limits, and `one-bucket` is a standalone node with a single limit. A key
        has up to three buckets at the peak, and only its month once memory has settled.
        The code is that of the program and its libraries, and does not grow with keys.
        CPU times include waking up for each batch, so they exceed those at full speed.
        A server that needs 20 µs per check cannot keep the rate, and its queue grows.""",
        [THREE_LIMITS],
    ),
]
