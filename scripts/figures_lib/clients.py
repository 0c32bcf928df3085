"""The section that compares each client with a Redis client of the same language."""

import json
import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from . import fastify
from .page import Json, Reader, Section, table
from .runner import ROOT, Output, execute

COMMAND = "scripts/figures clients"
SCRIPT = "bench/src/server/token_bucket.lua"
SECONDS = 0.5
ROUNDS = 5
START_SECONDS_MAX = 10

# No run spends this burst, and no bucket becomes idle during a run.
CONFIGURATION = """
[listen]
udp = "{udp}"
unix = "{unix}"
http = false

[[limit]]
name = "per-key"
rate = "1/h"
burst = 1000000
"""


class StepFailed(Exception):
    """An installation, a server or a speed program failed."""


def measure(binaries: Path) -> Output:
    target = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
    python = target / "clients/python/bin/python"
    go = target / "clients/go-programs/speed"
    with_redis = [
        [str(binaries / "rlbench-clients")],
        [str(python), "-B", str(ROOT / "clients/python/speed.py")],
        ["node", str(ROOT / "clients/node/speed.mjs")],
    ]
    try:
        for script in ("check-python", "check-node"):
            output_of([str(ROOT / "scripts" / script), "install"])
        output_of([str(ROOT / "scripts/check-go"), "speed"])
        with one_cpu(), servers(binaries) as (node, redis):
            node += ["--seconds", str(SECONDS), "--rounds", str(ROUNDS)]
            redis += ["--script", str(ROOT / SCRIPT)]
            commands = [it + node + redis for it in with_redis] + [[str(go), *node]]
            reports = [json.loads(output_of(it)) for it in commands]
        costs = fastify.measure(binaries / "rlnode", CONFIGURATION)
    except (
        StepFailed,
        OSError,
        json.JSONDecodeError,
        subprocess.CalledProcessError,
    ) as error:
        return None, "", str(error)
    return 0, json.dumps({"languages": reports, "fastify": costs}), ""


def output_of(arguments: list[str]) -> str:
    status, stdout, stderr = execute(arguments)
    if status != 0:
        raise StepFailed(f"`{' '.join(arguments)}` failed: {stderr}")
    return stdout


@contextmanager
def one_cpu() -> Iterator[None]:
    """Pins the children, whose figures would otherwise depend on their placement."""
    cpus = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(cpus)})
    try:
        yield
    finally:
        os.sched_setaffinity(0, cpus)


@contextmanager
def servers(binaries: Path) -> Iterator[tuple[list[str], list[str]]]:
    """Runs a node and Redis, and yields the arguments that name each one."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as free:
        free.bind(("127.0.0.1", 0))
        udp = f"127.0.0.1:{free.getsockname()[1]}"
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        unix, redis = folder / "rlnode.sock", folder / "redis.sock"
        config = folder / "cluster.toml"
        settings = CONFIGURATION.format(udp=udp, unix=unix)
        config.write_text(f"storage = false\n{settings}", encoding="utf-8")
        node = [str(binaries / "rlnode"), "--config", str(config)]
        stack.enter_context(server(node, unix))
        store = ["redis-server", "--port", "0", "--unixsocket", str(redis)]
        stack.enter_context(server([*store, "--save", ""], redis))
        yield ["--udp", udp, "--unix", str(unix)], ["--redis", str(redis)]


@contextmanager
def server(arguments: list[str], path: Path) -> Iterator[None]:
    """Runs a server, and waits until it listens on the unix socket at `path`."""
    log = path.with_suffix(".log")
    with (
        log.open("wb") as output,
        subprocess.Popen(
            arguments, cwd=path.parent, stdout=output, stderr=output
        ) as process,
    ):
        try:
            deadline = time.monotonic() + START_SECONDS_MAX
            while not is_listening(path):
                if process.poll() is not None or time.monotonic() > deadline:
                    text = log.read_text(encoding="utf-8")
                    raise StepFailed(f"`{arguments[0]}` did not start: {text}")
                time.sleep(0.02)
            yield
        finally:
            process.kill()


def is_listening(path: Path) -> bool:
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(str(path)) == 0


def speeds(report: Json) -> str:
    rows: dict[tuple[str, ...], Json] = {}
    for language in report["languages"]:
        for case in language["rows"]:
            labels = {"language": language["language"]}
            labels |= {name: case[name] for name in ("client", "style", "transport")}
            blank = {"checks/s, batch 1": None, "checks/s, batch 64": None}
            row = rows.setdefault(tuple(labels.values()), labels | blank)
            row[f"checks/s, batch {case['batch']}"] = round(case["checks_per_s"])
    return f"{table(rows.values())}\n\n{fastify.costs(report['fastify'])}"


def clients(reader: Reader) -> Iterator[str]:
    yield reader.block(COMMAND, speeds)


SECTIONS = [
    Section(
        "Clients",
        f"""One caller checks 10,000 keys with each [client](../connect/clients.md) and with a
        Redis client of the same language, on the same CPU as the servers. It waits for
        each answer and verifies it. Redis runs a token bucket [script](../../{SCRIPT}),
        and takes a batch as a pipeline. redis-py uses hiredis. Go has no Redis row,
        because its module has no dependencies. The cases of a language take turns, and
        figures are medians of {ROUNDS} rounds of {SECONDS} s. The second table has the
        CPU time per request of the [fastify example](../connect/middleware.md#fastify)
        over UDP, and of the same application with its usual limiter over TCP. wrk keeps
        {fastify.CONNECTIONS} connections busy, the two take turns, and figures are
        medians of {fastify.ROUNDS} rounds of {fastify.SECONDS} s.""",
        [COMMAND],
        clients,
        programs=["rlnode", "rlbench-clients"],
        procedure=measure,
    )
]
