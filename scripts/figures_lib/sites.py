"""Measures the CPU time of a request to each middleware, and to Traefik's plugin."""

import json
import re
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from .page import Json
from .runner import ROOT
from .servers import (
    HOST,
    ON_FIRST_CPU,
    ON_LAST_CPU,
    START_SECONDS_MAX,
    Counters,
    StepFailed,
    cpu_us,
    free_port,
    get,
    server,
)

LIMITERS = ("none", "rlnode", "redis")
CONNECTIONS = 64
ROUNDS = 5
# wrk knows only whole seconds.
SECONDS = 1
# The compiler of Node.js needs this long to settle.
WARM_UP_SECONDS = 2

LOAD = """
local requests, sent = {}, 0
function init()
    for n = 1, 10000 do
        requests[n] = wrk.format("GET", "/", {
            ["X-Api-Key"] = "key-" .. n,
            ["User-Agent"] = "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 Chrome/140.0",
            ["Accept"] = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8",
            ["Accept-Language"] = "en-US,en;q=0.9",
            ["Cookie"] = "session=0123456789abcdef0123456789abcdef; theme=dark",
        })
    end
end
function request()
    sent = sent % #requests + 1
    return requests[sent]
end
"""
APPLICATION = """
daemon off; master_process off; pid nginx.pid; events {{}}
http {{
    access_log off; keepalive_requests 1000000000;
    client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp;
    uwsgi_temp_path tmp; scgi_temp_path tmp;
    server {{ listen {address}; return 200 "hello"; }}
}}
"""

# Returns the command that serves with one of `LIMITERS` on a port.
Site = Callable[[str, int], list[str]]


def measure(site: Site, counters: Counters) -> dict[str, list[float]]:
    """Returns the microseconds per request of each limiter, in each round."""
    (counters.folder / "load.lua").write_text(LOAD, encoding="utf-8")
    backs = {"none": [], "rlnode": [counters.node_pid], "redis": [counters.redis_pid]}
    ports: dict[str, int] = {}
    pids: dict[str, list[int]] = {}
    with ExitStack() as stack:
        for limiter in LIMITERS:
            port = ports[limiter] = free_port()
            command = [*ON_FIRST_CPU, *site(limiter, port)]
            pid = stack.enter_context(server(command, counters.folder, port))
            pids[limiter] = [pid, *backs[limiter]]
            await_route(port)
            load(port, counters.folder, WARM_UP_SECONDS)
        costs: dict[str, list[float]] = {limiter: [] for limiter in LIMITERS}
        for limiter in LIMITERS * ROUNDS:
            checks = counters.checks()
            before = sum(map(cpu_us, pids[limiter]))
            requests = load(ports[limiter], counters.folder, SECONDS)
            costs[limiter].append((sum(map(cpu_us, pids[limiter])) - before) / requests)
            if limiter == "rlnode" and counters.checks() - checks < requests:
                raise StepFailed("requests have passed without a check")
    return costs


def await_route(port: int) -> None:
    """Traefik listens before it has loaded its routes."""
    deadline = time.monotonic() + START_SECONDS_MAX
    while (response := get(port, "/"))[0] != 200:
        if time.monotonic() > deadline:
            raise StepFailed(f"a site does not serve: {response}")
        time.sleep(0.05)


def load(port: int, folder: Path, seconds: int) -> int:
    """Returns the number of requests."""
    options = ["-t1", f"-c{CONNECTIONS}", f"-d{seconds}s", "-s", "load.lua"]
    command = [*ON_LAST_CPU, "wrk", *options, f"http://{HOST}:{port}"]
    report = subprocess.check_output(command, cwd=folder, encoding="utf-8")
    requests = re.search(r"([1-9]\d*) requests in", report)
    if requests is None or "Non-2xx" in report or "Socket errors" in report:
        raise StepFailed(f"a site did not serve every request: {report}")
    # The site still works on the requests that wrk has left behind.
    time.sleep(0.05)
    return int(requests[1])


def application(program: list[str], counters: Counters) -> Site:
    """`program` takes a limiter, the address of its server, and a port."""
    addresses = {"rlnode": counters.udp, "redis": f"{HOST}:{counters.redis_port}"}
    return lambda name, port: [*program, name, addresses.get(name, "-"), str(port)]


@contextmanager
def traefik(program: str, counters: Counters) -> Iterator[Site]:
    """Runs an nginx on the last CPU, which plays the application."""
    folder = counters.folder
    shutil.copytree(ROOT / "contrib/traefik", folder / "plugins-local/src/rlnode")
    upstream = free_port()
    own = {
        "average": 1_000_000,
        "burst": 1_000_000,
        "sourceCriterion": {"requestHeaderName": "X-Api-Key"},
        "redis": {
            "endpoints": [f"{HOST}:{counters.redis_port}"],
            "poolSize": CONNECTIONS,
        },
    }
    plugin = {"rlnode": {"socket": str(folder / "rlnode.sock")}}
    middlewares: Json = {"rlnode": {"plugin": plugin}, "redis": {"rateLimit": own}}

    def site(limiter: str, port: int) -> list[str]:
        servers = [{"url": f"http://{HOST}:{upstream}"}]
        router: Json = {"rule": "PathPrefix(`/`)", "service": "application"}
        http: Json = {
            "routers": {"application": router},
            "services": {"application": {"loadBalancer": {"servers": servers}}},
        }
        if limiter in middlewares:
            router["middlewares"] = [limiter]
            http["middlewares"] = {limiter: middlewares[limiter]}
        routes = folder / f"{port}.yml"
        routes.write_text(json.dumps({"http": http}), encoding="utf-8")
        command = [
            program,
            "--global.checkNewVersion=false",
            f"--entryPoints.web.address={HOST}:{port}",
            f"--providers.file.filename={routes}",
        ]
        loading = "--experimental.localPlugins.rlnode.moduleName=rlnode"
        return [*command, loading] if limiter == "rlnode" else command

    conf = APPLICATION.format(address=f"{HOST}:{upstream}")
    (folder / "nginx.conf").write_text(conf, encoding="utf-8")
    nginx = ["nginx", "-e", "stderr", "-p", str(folder), "-c", "nginx.conf"]
    with server([*ON_LAST_CPU, *nginx], folder, upstream):
        yield site
