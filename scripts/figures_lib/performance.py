"""The sections about time, CPU and memory."""

from collections.abc import Iterator

from .page import NOT_MEASURED, Json, Reader, Section, cell, table

LOAD = (
    "rlbench load --batch 1,64 --redis --preload --pin 0:0"
    " --duration 1s --warmup 100ms --runs 3"
)
THROUGHPUT = (
    "rlbench load --listener udp --batch 64 --window 8 --redis --preload --pin 0:1"
    " --duration 1s --warmup 100ms"
)
MEMORY = "rlbench memory --keys 1000000"
GROWTH = "rlbench growth --from 1000000 --to 4000000 --pin 0"
FLOOD = "rlbench flood --keys 20000000 --memory-mib 256"
NGINX = "rlbench added --pairs 5"
ENVOY = "rlbench added --front envoy --rate 1500 --stage whole,one-paused --pairs 5"
ABUSE = "rlbench abuse --rounds 3 --phase 1s"
SYNC = "rlbench sync --peers 2,9 --keys 10000 --interval 200ms --duration 4s"

STAGES = {
    "whole": "three nodes",
    "one-paused": "one node paused",
    "bursts": "bursts on new keys",
    "bursts-one-paused": "bursts, one node paused",
    "denied": "every request denied",
}

# rlbench words each figure of a flood as a target. The page names what it measures.
FLOOD_LABELS = {
    "memory stays within the cap plus the fixed overhead": "peak memory",
    "a drained key stays denied, during the flood and after": (
        "a drained key, during the flood and after"
    ),
    "the node answers every check": "answers",
    "entries go within twice the time that a bucket needs to become idle": (
        "entries after the flood"
    ),
    "memory falls by at least half": "memory after the flood",
}


def speed(report: Json) -> str:
    rows = []
    for case in report["cells"]:
        node, redis = case["medians"]
        rows.append(
            {
                "listener": case["door"],
                "batch": case["batch"],
                "checks/s": node["checks_per_s"],
                "p50 µs": node["p50_us"],
                "p99 µs": node["p99_us"],
                "CPU µs/check": node["server_cpu_us"],
                "Redis checks/s": redis["checks_per_s"],
                "Redis p50 µs": redis["p50_us"],
                "Redis CPU µs/check": redis["server_cpu_us"],
            }
        )
    errors = sum(
        run["errors"]
        for case in report["cells"]
        for runs in case["runs"]
        for run in runs
    )
    versions = ", ".join(f"{s['name']} {s['version']}" for s in report["subjects"])
    return f"{table(rows)}\n\nServers: {versions}. Errors in all runs: {errors:,.0f}."


def throughput(report: Json) -> str:
    (case,) = report["cells"]
    ratio = case["node_to_redis"]["checks_per_s"]
    return (
        f"{speed(report)}\n\nThe node does {cell(ratio)} times the checks/s of Redis."
    )


def server_memory(report: Json) -> str:
    return table(
        {
            "server, token bucket": server["name"],
            "resident bytes/key": server["memory"]["bytes_per_key"],
            "just after a table grew": server["memory"]["worst_bytes_per_key"],
        }
        for server in report["subjects"]
    )


def algorithm_memory(report: Json) -> str:
    return table(
        {
            "algorithm": row["algorithm"],
            "units used per key": row["units"],
            "bare state, bytes/key": row["plain_bytes_per_key"],
            "table bytes/key": row["table_bytes_per_key"],
            "resident bytes/key": row["resident_bytes_per_key"],
        }
        for row in report["algorithms"]
    )


def growth(report: Json) -> str:
    return table(
        {
            "a check while the tables grow": label,
            "p50 µs": report[clock]["p50_us"],
            "p99.99 µs": report[clock]["p9999_us"],
            "longest µs": report[clock]["worst_us"],
        }
        for clock, label in (("cpu", "CPU time"), ("wall", "wall time"))
    )


def flood(report: Json) -> str:
    heading = f"a flood of {cell(report['checks_per_s'])} new keys/s"
    return table(
        {
            heading: FLOOD_LABELS.get(claim["what"], claim["what"]),
            "measured": claim["measured"],
        }
        for claim in report["claims"]
    )


def memory(reader: Reader) -> Iterator[str]:
    yield reader.report(LOAD, server_memory)
    yield reader.block(MEMORY, algorithm_memory)
    yield reader.block(GROWTH, growth)
    yield reader.block(FLOOD, flood)


def gateway(report: Json) -> str:
    rows = []
    for stage in report["stages"]:
        added, checked, bursts = stage["added"], stage["with"], stage["bursts"]
        admitted = f"{bursts['passed']:,} of {bursts['asked']:,}" if bursts else None
        rows.append(
            {
                "stage": STAGES[stage["stage"]],
                "added p50 µs": added["p50"]["median_us"],
                "added p99 µs": added["p99"]["median_us"],
                "added p99 µs, pooled": added["p99"]["in_all_us"],
                "errors": checked["errors"],
                "unsent": checked["unsent"],
                "admitted in bursts": admitted,
                "machine idle %": checked["idle_percent"],
            }
        )
    return f"{report['front']} at {report['rate']:,} requests/s:\n\n{table(rows)}"


def gateways(reader: Reader) -> Iterator[str]:
    yield reader.block(NGINX, gateway)
    if reader.store.load(ENVOY):
        yield reader.block(ENVOY, gateway)
    else:
        yield f"Envoy: {NOT_MEASURED}. Run `scripts/figures gateways --envoy PATH`."


def listeners_under_abuse(report: Json) -> str:
    return table(
        {
            "listener": row["door"],
            "p99 µs, quiet": row["without"]["p99_us"],
            "p99 µs, control": row["aside"]["p99_us"],
            "p99 µs, abused": row["with"]["p99_us"],
            "abused / quiet": row["ratio_median"],
            "abused / control": row["own_ratio_median"],
            "errors": row["with"]["errors"],
            "bytes per idle connection": row["bytes_per_idle"],
        }
        for row in report["doors"]
    )


def abuse(reader: Reader) -> Iterator[str]:
    yield reader.block(ABUSE, listeners_under_abuse)


def replication(report: Json) -> str:
    cost = table(
        {
            "peers": case["peers"],
            "kB/s to each peer": case["bytes_per_s_and_peer"] / 1000,
            "batches/s": case["batches_per_s"],
            "sender CPU %": case["sender_cpu_percent"],
            "sender without load": case["idle"]["sender_cpu_percent"],
            "peer CPU %": case["peer_cpu_percent"],
            "peer without load": case["idle"]["peer_cpu_percent"],
        }
        for case in report["cells"]
    )
    delay = table(
        {
            "peers": case["peers"],
            "time until a peer has the usage": delivery["what"],
            "p50 ms": delivery["p50_ms"],
            "p99 ms": delivery["p99_ms"],
        }
        for case in report["cells"]
        for delivery in case["delivery"]
    )
    return f"{cost}\n\n{delay}"


SECTIONS = [
    Section(
        "Speed",
        """One client checks a million keys over one connection, on the same CPU as the
        server. Redis runs a token bucket script over TCP or a unix socket to match the
        listener, and takes a batch of checks as a pipeline. Figures are medians of
        three runs, and latency is that of a whole batch.""",
        [LOAD],
        lambda reader: [reader.block(LOAD, speed)],
    ),
    Section(
        "Throughput",
        """The client has its own CPU, and keeps eight UDP frames or Redis pipelines of
        64 checks in flight. Figures are medians of five runs.""",
        [THROUGHPUT],
        lambda reader: [reader.block(THROUGHPUT, throughput)],
    ),
    Section(
        "Memory",
        """The first table comes from the run under [Speed](#speed): the growth of each
        server's resident memory for a million keys. `memory` and `growth` call the
        limiter directly, and the table bytes are those that count towards the memory
        cap. `flood` sends a real node more new keys than fit under its cap.""",
        [MEMORY, GROWTH, FLOOD],
        memory,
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
        abuse,
    ),
    Section(
        "Replication",
        """One member admits a unit for each of 10,000 keys in every sync round, and
        replicates the usage over QUIC on loopback. Bytes exclude the overhead of QUIC
        and UDP. All members share the machine, so the delays include waits for a
        CPU.""",
        [SYNC],
        lambda reader: [reader.block(SYNC, replication)],
    ),
]
