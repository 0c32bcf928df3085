"""The sections about time, CPU and memory."""

from collections.abc import Iterator

from .page import NOT_MEASURED, Reader, Section

THREE_LIMITS = (
    "rlbench load --three-limits --member --keys 100000 --zipf 1"
    " --redis --redis-server valkey-server --warmup 200ms --runs 7"
)
THREE_BATCHES = (
    f"{THREE_LIMITS} --listener udp --batch 64 --rate 50000 --idle-peers --pin 0:1"
    " --window 8 --duration 1s --settle 30s"
)
THREE_SINGLE = (
    f"{THREE_LIMITS} --listener udp,auth,redis --echo --nginx --incr --pin 0:0"
    " --duration 600ms"
)
LOAD = (
    "rlbench load --batch 1,64 --redis --preload --pin 0:0"
    " --duration 1s --warmup 100ms --runs 3"
)
THROUGHPUT = (
    "rlbench load --listener udp --batch 64 --window 8 --redis --preload --pin 0:1"
    " --duration 1s --warmup 100ms"
)
TIER = (
    "rlbench load --member --keys 100000 --preload --redis --redis-server valkey-server"
    " --batch 1,64 --pin 0:0 --duration 400ms --warmup 200ms"
)
TIER_TLS = f"{TIER} --listener tcp,redis,auth,http --tls"
TIER_PLAIN = f"{TIER} --listener tcp"
MEMORY = "rlbench memory --keys 1000000"
GROWTH = "rlbench growth --from 1000000 --to 4000000 --pin 0"
FLOOD = "rlbench flood --keys 20000000 --memory-mib 256"
NGINX = "rlbench added --pairs 5"
ENVOY = "rlbench added --front envoy --rate 750 --stage whole,one-paused --pairs 5"
ABUSE = "rlbench abuse --rounds 3 --phase 1s"
SYNC = "rlbench sync --peers 2,9 --keys 10000 --interval 200ms --duration 4s"


def gateways(reader: Reader) -> Iterator[str]:
    yield reader.tables(NGINX)
    if reader.store.load(ENVOY):
        yield reader.tables(ENVOY)
    else:
        yield f"Envoy: {NOT_MEASURED}. Run `scripts/figures gateways --envoy PATH`."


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
        [THREE_BATCHES],
    ),
    Section(
        "Three limits singly",
        """The same servers get single checks from a client on their own CPU. UDP compares
        with a blocking echo server, `/v1/auth` with three `limit_req` in nginx, and
        `RL.CHECK` with a plain `INCR` in Valkey.
        [bench/README.md](../../bench/README.md#three-limits) has the method.""",
        [THREE_SINGLE],
    ),
    Section(
        "Speed",
        """One client checks a million keys over one connection, on the same CPU as the
        server. Redis runs a token bucket script over TCP or a unix socket to match the
        listener, and takes a batch of checks as a pipeline. Figures are medians of
        three runs, and latency is that of a whole batch.""",
        [LOAD],
    ),
    Section(
        "Throughput",
        """The client has its own CPU, and keeps eight UDP frames or Redis pipelines of
        64 checks in flight. Figures are medians of five runs.""",
        [THROUGHPUT],
    ),
    Section(
        "TLS",
        """A member of three and a standalone node take turns with Valkey, which is the
        server `redis` and runs the token bucket script. All use TLS 1.3 and a token, and
        the listener `tcp` carries frames. The client shares the server's CPU, so the
        latency of a request includes the encryption on both sides. The second command
        measures frames without TLS.
        [bench/README.md](../../bench/README.md#tls) has the method.""",
        [TIER_TLS, TIER_PLAIN],
    ),
    Section(
        "Memory",
        """[Speed](#speed) has the growth of each server's resident memory for a million
        keys. `memory` and `growth` call the limiter directly. The table bytes are
        really allocated; a window [counts more](../operate/running.md#sizing-the-tables) towards
        the memory cap.
        `flood` sends a real node more new keys than fit under its cap.""",
        [MEMORY, GROWTH, FLOOD],
    ),
    Section(
        "Gateways",
        """A real gateway checks requests at one of three nodes, in alternating phases
        with and without the check. The added latency is the median difference within
        pairs of phases, and *pooled* compares all phases at once. Errors include
        requests that passed because the check timed out.""",
        [NGINX, ENVOY],
        gateways,
    ),
    Section(
        "Abuse",
        """A client sends 1,000 checks/s to a listener that also has 10,000 idle
        connections and receives 10,000 garbage messages/s. The *control* sends the same
        abuse to another node on the machine, which shows the cost of sharing the CPUs.
        Latencies pool all rounds and ratios are medians of the rounds; both vary widely
        between runs.""",
        [ABUSE],
    ),
    Section(
        "Replication",
        """One member admits a unit for each of 10,000 keys in every sync round, and
        replicates the usage over QUIC on loopback. Bytes exclude the overhead of QUIC
        and UDP. All members share the machine, so the delays include waits for a
        CPU.""",
        [SYNC],
    ),
]
