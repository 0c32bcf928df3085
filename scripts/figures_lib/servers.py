"""Starts the servers that the clients and the middleware are measured with."""

import os
import re
import socket
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path

from .runner import ROOT

HOST = "127.0.0.1"
SCRIPT = "rlbench/src/server/token_bucket.lua"
START_SECONDS_MAX = 30
# Figures would otherwise depend on where the processes run.
ON_FIRST_CPU = ["taskset", "--cpu-list", str(min(os.sched_getaffinity(0)))]
ON_LAST_CPU = ["taskset", "--cpu-list", str(max(os.sched_getaffinity(0)))]

# No run spends this burst, and no bucket becomes idle during a run.
CONFIGURATION = """
storage = false
request.key = "header:X-Api-Key"
listen = {{ udp = "{udp}", unix = "{unix}", http = "{http}" }}

[[limit]]
name = "per-key"
rate = "1/h"
burst = 1000000
missing = "deny"
"""


class StepFailed(Exception):
    """An installation, a server or a speed program failed."""


@dataclass(frozen=True)
class Counters:
    """A node and a Redis on the first CPU. Their unix sockets are in `folder`."""

    folder: Path
    udp: str
    http_port: int
    redis_port: int
    node_pid: int
    redis_pid: int

    def checks(self) -> int:
        """Returns how many checks the node has decided."""
        metrics = get(self.http_port, "/metrics")[1]
        counts = re.findall(r"^rlnode_checks_total\S* (\d+)", metrics, re.MULTILINE)
        return sum(map(int, counts))

    def arguments(self) -> list[str]:
        """Returns the flags that name both servers to a speed program."""
        node = ["--udp", self.udp, "--unix", str(self.folder / "rlnode.sock")]
        redis = ["--redis", str(self.folder / "redis.sock")]
        return [*node, *redis, "--script", str(ROOT / SCRIPT)]


@contextmanager
def counters(rlnode: Path, folder: Path) -> Iterator[Counters]:
    udp = f"{HOST}:{free_port(socket.SOCK_DGRAM)}"
    with ExitStack() as stack:
        http = free_port()
        unix = folder / "rlnode.sock"
        settings = CONFIGURATION.format(udp=udp, unix=unix, http=f"{HOST}:{http}")
        (folder / "cluster.toml").write_text(settings, encoding="utf-8")
        node = [*ON_FIRST_CPU, str(rlnode), "--config", "cluster.toml"]
        node_pid = stack.enter_context(server(node, folder, http))
        port = free_port()
        redis = [*ON_FIRST_CPU, "redis-server", "--bind", HOST, "--port", str(port)]
        redis += ["--unixsocket", str(folder / "redis.sock"), "--save", ""]
        redis_pid = stack.enter_context(server(redis, folder, port))
        yield Counters(folder, udp, http, port, node_pid, redis_pid)


@contextmanager
def server(command: Sequence[str], folder: Path, port: int) -> Iterator[int]:
    """Runs a server, and yields its process id once it listens on `port`."""
    log = folder / f"{port}.log"
    with (
        log.open("wb") as output,
        subprocess.Popen(command, cwd=folder, stdout=output, stderr=output) as process,
    ):
        try:
            deadline = time.monotonic() + START_SECONDS_MAX
            while not is_listening(port):
                if process.poll() is not None or time.monotonic() > deadline:
                    text = log.read_text(encoding="utf-8")
                    raise StepFailed(f"`{' '.join(command)}` did not start: {text}")
                time.sleep(0.02)
            yield process.pid
        finally:
            # After SIGKILL, gunicorn's worker would outlive it.
            process.terminate()


def cpu_us(pid: int) -> float:
    """Returns the CPU time of a process and its children, with their ended threads."""
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text(encoding="utf-8")
    # This is the clock that clock_getcpuclockid(3) returns. /proc counts only in ticks.
    own = time.clock_gettime_ns((~pid << 3) | 2) / 1000
    return own + sum(cpu_us(int(child)) for child in children.split())


def get(port: int, path: str) -> tuple[int, str]:
    with closing(HTTPConnection(HOST, port, timeout=START_SECONDS_MAX)) as connection:
        connection.request("GET", path, headers={"X-Api-Key": "key"})
        response = connection.getresponse()
        return response.status, response.read().decode()


def free_port(kind: socket.SocketKind = socket.SOCK_STREAM) -> int:
    with socket.socket(socket.AF_INET, kind) as free:
        free.bind((HOST, 0))
        return int(free.getsockname()[1])


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0
