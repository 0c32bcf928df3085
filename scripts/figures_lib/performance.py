"""The section about the CPU time and memory of three limits."""

from .page import Section

THREE_LIMITS = (
    "rlbench load --three-limits --member --keys 100000 --zipf 1"
    " --redis --redis-server valkey-server --warmup 200ms --runs 7"
    " --listener udp --batch 64 --rate 50000 --idle-peers --pin 0:1"
    " --window 8 --duration 1s --settle 30s"
)

SECTIONS = [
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
