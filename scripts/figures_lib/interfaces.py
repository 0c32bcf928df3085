"""The section that compares every interface with what a user would pick instead."""

import json
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from statistics import median

from . import clients, sites
from .page import NOT_MEASURED, Json, Reader, Section, cell, shell, table
from .runner import NGINX_MODULE
from .servers import SCRIPT

LOAD = "--member --redis --keys 100000 --duration 400ms --warmup 200ms --json"
ONE_CPU = f"rlbench load --listener udp,unix,redis,auth --echo --pin 0:0 {LOAD}"
TWO_CPUS = f"rlbench load --listener udp,unix --pin 0:1 {LOAD}"
CLIENTS = "scripts/figures interfaces"
ADDED = "--phase 300ms --keys 100000 --pin 0:1 --json"
GATEWAYS = f"{NGINX_MODULE} rlbench added --pairs 7 {ADDED}"
ENVOY = f"rlbench added --front envoy --pairs 5 {ADDED}"

LISTENERS = {
    "udp": "frames, UDP",
    "unix": "frames, unix socket",
    "redis": "`RL.CHECK`",
    "auth": "`GET /v1/auth`",
}
# For these styles of a speed program, `batch` is the number of calls in flight.
CONCURRENT = ("concurrent", "tower")
SERVERS = {"redis": "Redis script", "echo": "echo server"}
# The sites of `rlbench added`, each with its name and its alternatives.
RECIPES = {
    "nginx-module": ("module", "nginx-limit-req", "nginx-redis"),
    "nginx-policy": ("module, 8 limits", "nginx-limit-req"),
    "nginx-lua": ("Lua", "nginx-limit-req"),
    "nginx-auth-request": ("auth_request", "nginx-limit-req"),
    "haproxy-spoe": ("SPOE", "haproxy-stick-table"),
    "caddy-recipe": ("recipe", "caddy"),
    "envoy-processor": ("ext_proc", "envoy-descriptors"),
    "envoy-processor-bare": ("ext_proc, no headers", "envoy-descriptors"),
}
ALTERNATIVES = {
    "nginx-limit-req": "limit_req",
    "nginx-redis": "Redis script",
    "haproxy-stick-table": "stick table",
    "caddy": "no limit",
    "envoy-descriptors": "rlnode's descriptors",
}
# Only the main recipes get a row for each kind of traffic.
WITH_ALL_TRAFFIC = ("nginx-module", "nginx-policy", "haproxy-spoe")
TRAFFIC = {"saturated": "saturated", "paced": "1,500/s", "flood": "denying a flood"}


@dataclass(frozen=True)
class Row:
    """`ours`, `theirs` and `bare` have the CPU µs per check of each round."""

    interface: str
    load: str
    alternative: str
    ours: Sequence[float]
    theirs: Sequence[float]
    bare: Sequence[float] = ()
    latencies: tuple[str, str] | tuple[None, None] = (None, None)

    def cells(self) -> Json:
        pairs = list(zip(self.ours, self.theirs, strict=True))
        added = None
        if self.bare and self.bare != self.theirs:
            ours, theirs = (
                median(cost - bare for cost, bare in zip(it, self.bare, strict=True))
                for it in (self.ours, self.theirs)
            )
            added = theirs / ours
        return {
            "interface": self.interface,
            "load": self.load,
            "alternative": self.alternative,
            "CPU µs": median(self.ours),
            "theirs": median(self.theirs),
            "ratio": median(theirs / ours for ours, theirs in pairs),
            "no limit": median(self.bare) if self.bare else None,
            "added ratio": added,
            "p50; p99 µs": self.latencies[0],
            "their p50; p99": self.latencies[1],
        }


def listeners(report: Json, load: str) -> Iterator[Row]:
    names = [it["name"] for it in report["subjects"]]
    for case in report["cells"]:
        runs = dict(zip(names, case["runs"], strict=True))
        if any(run["errors"] or run["denied"] for it in case["runs"] for run in it):
            raise ValueError("a check failed or was denied")
        for server in (it for it in SERVERS if runs.get(it)):
            pair = runs["member"], runs[server]
            ours, theirs = (
                [run["server_cpu_us"] + run["client_cpu_us"] for run in it]
                for it in pair
            )
            names_of_row = LISTENERS[case["door"]], load, SERVERS[server]
            latencies = latency(pair[0]), latency(pair[1])
            yield Row(*names_of_row, ours, theirs, latencies=latencies)


def latency(runs: list[Json]) -> str:
    return "; ".join(
        cell(median(run[it] for run in runs)) for it in ("p50_us", "p99_us")
    )


def libraries(report: Json) -> Iterator[Row]:
    for language in report["languages"]:
        cases = [it for it in language["rows"] if it["transport"] == "unix"]
        others = {
            (it["style"], it["batch"]): it for it in cases if it["client"] != "rlnode"
        }
        for case in (it for it in cases if it["client"] == "rlnode"):
            other = others[case["style"], case["batch"]]
            name = f"{language['language']}, {case['style']}"
            many = "{} in flight" if case["style"] in CONCURRENT else "batches of {}"
            load = "one CPU" if case["batch"] == 1 else many.format(case["batch"])
            # The caller and its server keep their one CPU busy.
            ours, theirs = ([1e6 / it["checks_per_s"]] for it in (case, other))
            yield Row(name, load, other["client"], ours, theirs)
    for site in report["sites"]:
        costs = site["rlnode"], site["redis"], site["none"]
        yield Row(site["name"], "saturated", site["alternative"], *costs)


def gateways(report: Json) -> Iterator[Row]:
    costs = {
        (row["site"], row["traffic"]): [sum(it.values()) for it in row["rounds"]]
        for row in report["rows"]
    }
    versions = {row["site"]: row["gateway"] for row in report["rows"]}
    for site in (it for it in RECIPES if it in versions):
        recipe, *others = RECIPES[site]
        name = f"{versions[site]}, {recipe}"
        for other in others:
            has_all = site in WITH_ALL_TRAFFIC and other == others[0]
            for traffic in TRAFFIC if has_all else ["saturated"]:
                pair = costs[site, traffic], costs[other, traffic]
                bare = costs.get((site.split("-")[0], traffic), [])
                yield Row(name, TRAFFIC[traffic], ALTERNATIVES[other], *pair, bare)


SOURCES: dict[str, Callable[[Json], Iterator[Row]]] = {
    ONE_CPU: lambda report: listeners(report, "one CPU"),
    TWO_CPUS: lambda report: listeners(report, "two CPUs"),
    CLIENTS: libraries,
    GATEWAYS: gateways,
    ENVOY: gateways,
}


def interfaces(reader: Reader) -> Iterator[str]:
    def rows_of(command: str) -> list[Json]:
        def parse(output: str) -> list[Json]:
            return [row.cells() for row in SOURCES[command](json.loads(output))]

        return reader.read(command, parse) or []

    rows = [row for command in SOURCES for row in rows_of(command)]
    yield table(rows) if rows else NOT_MEASURED
    yield "The first command measures the whole table, and runs the others."
    yield shell("\n".join([CLIENTS, *(it for it in SOURCES if it != CLIENTS)]))


SECTIONS = [
    Section(
        "Interfaces",
        f"""Each interface takes turns with what a user would pick instead. CPU time is
        per check or request, for the caller or gateway and its node or Redis together.
        They share one CPU, except in the rows with two, where each message wakes the
        other CPU. `ratio` is theirs / ours, so rlnode is cheaper above 1. `added ratio`
        compares only what each adds to the same site with no limit. The first rows have
        one caller, which waits for each answer, and the echo server is the floor for its
        socket. Redis runs a token bucket [script](../../{SCRIPT}). The clients use unix
        sockets, and Redis takes a batch as a pipeline. The middleware and Traefik get
        {sites.CONNECTIONS} connections, and their alternatives count in Redis.
        `limit_req` and stick tables count on one host only. They and Traefik's limiter
        send no rate limit headers, other alternatives at most three, and rlnode five.
        The node is standalone for the clients, the middleware and Traefik, and otherwise
        a member of three. Figures are medians of five to seven rounds.
        [rlbench/README.md](../../rlbench/README.md#interfaces) has the method.""",
        list(SOURCES),
        interfaces,
        programs=["rlnode", "rlbench", "rlbench-clients"],
        procedure=clients.measure,
    )
]
