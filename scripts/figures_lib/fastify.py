"""Compares the CPU time of fastify's example with that of its usual limiter on Valkey."""

import os
import re
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from .page import Json, table
from .runner import ROOT

CONNECTIONS = 32
SECONDS = 2
ROUNDS = 7
# The compiler of Node.js needs this long to settle.
WARM_UP_SECONDS = 4
START_SECONDS_MAX = 10

LOAD = """
local requests, sent = {}, 0
function init()
    for n = 1, 10000 do
        requests[n] = wrk.format("GET", "/", { ["X-Api-Key"] = "key-" .. n })
    end
end
function request()
    sent = sent % #requests + 1
    return requests[sent]
end
"""


@dataclass(frozen=True)
class Site:
    """An application, and the server that counts for it."""

    name: str
    port: int
    pids: tuple[int, int]


def measure(rlnode: Path, config: str) -> list[Json]:
    """Returns a row for each limiter. `config` has the fields `udp` and `unix`."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (folder / "load.lua").write_text(LOAD, encoding="utf-8")
        udp = f"127.0.0.1:{free_port(socket.SOCK_DGRAM)}"
        settings = "storage = false\n"
        settings += config.format(udp=udp, unix=folder / "rlnode.sock")
        (folder / "cluster.toml").write_text(settings, encoding="utf-8")
        valkey = str(free_port(socket.SOCK_STREAM))
        variables = {"RLNODE_ADDR": udp, "REDIS_PORT": valkey}

        def start(name: str, script: str, counter: list[str]) -> Site:
            port = free_port(socket.SOCK_STREAM)
            server = stack.enter_context(running(counter, folder, {}))
            program = ["node", str(ROOT / "clients/node" / script)]
            own = variables | {"PORT": str(port)}
            application = stack.enter_context(running(program, folder, own))
            await_port(port)
            return Site(name, port, (application, server))

        sites = [
            start(
                "rlnode",
                "examples/fastify-rlnode.mjs",
                [str(rlnode), "--config", "cluster.toml"],
            ),
            start(
                "@fastify/rate-limit on Valkey",
                "speed-fastify.mjs",
                [
                    "valkey-server",
                    "--bind",
                    "127.0.0.1",
                    "--port",
                    valkey,
                    "--save",
                    "",
                ],
            ),
        ]
        for site in sites:
            load(site, folder, WARM_UP_SECONDS)
        rounds = [[load(it, folder, SECONDS) for it in sites] for _ in range(ROUNDS)]
    return [
        {
            "limiter": site.name,
            "application_us": statistics.median(it[at][0] for it in rounds),
            "server_us": statistics.median(it[at][1] for it in rounds),
            "ratio": statistics.median(sum(it[at]) / sum(it[-1]) for it in rounds),
        }
        for at, site in enumerate(sites)
    ]


def load(site: Site, folder: Path, seconds: int) -> list[float]:
    """Returns the microseconds of CPU time per request of each process."""
    before = [cpu_us(pid) for pid in site.pids]
    options = ["-t1", f"-c{CONNECTIONS}", f"-d{seconds}s", "-s", "load.lua"]
    command = ["wrk", *options, f"http://127.0.0.1:{site.port}"]
    report = subprocess.check_output(command, cwd=folder, encoding="utf-8")
    requests = re.search(r"(\d+) requests in", report)
    if requests is None or "Non-2xx" in report or "Socket errors" in report:
        raise OSError(f"{site.name} did not serve every request: {report}")
    return [
        (cpu_us(pid) - start) / int(requests[1])
        for pid, start in zip(site.pids, before, strict=True)
    ]


def cpu_us(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").rsplit(")")[-1]
    user, system = fields.split()[11:13]
    return (int(user) + int(system)) * 1e6 / os.sysconf("SC_CLK_TCK")


@contextmanager
def running(command: list[str], cwd: Path, variables: dict[str, str]) -> Iterator[int]:
    """Runs a program on the first CPU, which leaves the others to wrk."""
    pinned = ["taskset", "--cpu-list", str(min(os.sched_getaffinity(0))), *command]
    quiet = subprocess.DEVNULL
    with subprocess.Popen(
        pinned, cwd=cwd, env=os.environ | variables, stdout=quiet, stderr=quiet
    ) as process:
        try:
            yield process.pid
            if process.poll() is not None:
                raise OSError(f"`{' '.join(command)}` has ended")
        finally:
            process.kill()


def free_port(kind: socket.SocketKind) -> int:
    with socket.socket(socket.AF_INET, kind) as free:
        free.bind(("127.0.0.1", 0))
        return int(free.getsockname()[1])


def await_port(port: int) -> None:
    deadline = time.monotonic() + START_SECONDS_MAX
    while time.monotonic() < deadline:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return
        time.sleep(0.02)
    raise OSError(f"nothing listens on port {port}")


def costs(rows: list[Json]) -> str:
    return table(
        {
            "fastify with": row["limiter"],
            "application, µs": round(row["application_us"]),
            "node or Valkey, µs": round(row["server_us"]),
            "ratio of the sums": f"{row['ratio']:.2f}",
        }
        for row in rows
    )
