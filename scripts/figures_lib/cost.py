"""The sections about the cost of the limiter, of nodes, of storage and reservations."""

from .page import Section

CORE = "rlbench core"
INSTRUCTIONS = "rlbench instructions"
MEMBER = "rlbench member --pin 0:1"
IDLE = "rlbench idle"
STORAGE = "rlbench storage --rate 20000 --pin 0:1"
RESERVATIONS = "rlbench reservations --pin 0:1"
CUSTOMERS = "rlbench customers"
SETTINGS = "rlbench customers --settings --rows 1000000"
TOP = "rlbench top"
EXACT = "rlbench exact"

SECTIONS = [
    Section(
        "Core",
        """rlnode's limiter, governor 0.10.4 and rateguard 0.7.4 take turns in one
        process, without sockets. Times are nanoseconds per check and thread, and a
        member's include its sync rounds. Ratios are medians of the ratios within
        rounds. [bench/README.md](../../bench/README.md#core) defines the variants.""",
        [CORE, INSTRUCTIONS],
        programs=["rlbench", "rlbench-core"],
    ),
    Section(
        "Member",
        """A standalone node and a member take turns under the same load: a million
        keys in UDP frames of 64. CPU time and resident memory are those of the whole
        process. Memory has settled once no bucket is hot and the sweep has run.""",
        [MEMBER],
    ),
    Section(
        "Idle",
        """The nodes have one limit, no keys and no clients. The startup time is the
        median of 11 starts, until the first decision over UDP.""",
        [IDLE],
    ),
    Section(
        "Storage",
        """A node with `[storage]` and one without take turns under 20,000 single checks
        per second over UDP. Nearly every check changes another bucket. The writer
        shares one CPU with the node's worker, which is the worst case for latency.""",
        [STORAGE],
    ),
    Section(
        "Reservations",
        """100,000 reservations are open at once. Each has a rate, a budget and a slot.
        Times are the CPU time of the whole process per call, at 20,000 calls per
        second in frames of 64.""",
        [RESERVATIONS],
    ),
    Section(
        "Customers",
        """One limiter has a table with three plans and unsorted keys of 20 bytes. Every
        customer has a bucket. A limiter without a table takes turns with it under the
        same random keys. During a reload, another thread checks without a pause.
        [bench/README.md](../../bench/README.md#customers) has the method.""",
        [CUSTOMERS],
        programs=["rlbench"],
    ),
    Section(
        "Lockouts and billing days",
        """Two limiters take turns in one process, and only one has the setting. The
        blocked keys have exceeded a sliding log of 5, so both limiters deny them. In
        the other cases both admit: a token bucket, and a table with three monthly
        plans. Memory covers the table, the buckets and the blocks.
        [bench/README.md](../../bench/README.md#customers) has the method.""",
        [SETTINGS],
        programs=["rlbench"],
    ),
    Section(
        "Top",
        """Two limiters take turns in one process, and one keeps the heavy hitters of
        `rlnode top`. [bench/README.md](../../bench/README.md#top) has the method.""",
        [TOP],
        programs=["rlbench"],
    ),
    Section(
        "Exact",
        """Three voters and one Valkey with `appendfsync always` take turns on one disk.
        [bench/README.md](../../bench/README.md#exact) has the method.""",
        [EXACT],
    ),
]
