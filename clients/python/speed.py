"""Measures checks per second of rlnode's clients and of redis-py, and prints JSON.

One caller sends a check or a batch, waits for the answer, and verifies it. The servers must be
running, and the node's limit must never deny. `scripts/figures interfaces` arranges that.
"""

import argparse
import asyncio
import itertools
import json
import platform
import statistics
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import redis
import redis.asyncio
from redis.utils import HIREDIS_AVAILABLE

import rlnode

KEYS = [f"key-{number}" for number in range(10_000)]
BATCHES = (1, 64)
ENDPOINT = "GET /"
# A stall of the machine must not cause a fallback answer.
TIMEOUT_S = 5
WARM_UP_S = 0.05
# The script's milliseconds per unit, burst and cost. They match the node's limit.
BUCKET = (3_600_000, 1_000_000, 1)

Keys = Sequence[str]
Call = Callable[[Keys], Awaitable[bool] | bool]


class Case(NamedTuple):
    client: str
    style: str
    transport: str
    batch: int


def node_allowed(answers: Sequence[rlnode.Answer | rlnode.Error]) -> bool:
    return all(isinstance(it, rlnode.Answer) and it.allowed and not it.silence for it in answers)


def redis_allowed(replies: Sequence[Any]) -> bool:
    return all(reply[0] == 1 for reply in replies)


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def node_blocking(client: rlnode.Client, keys: Keys) -> bool:
    if len(keys) == 1:
        return node_allowed([client.check(keys[0], ENDPOINT)])
    return node_allowed(client.batch([rlnode.Check(key, ENDPOINT) for key in keys]))


async def node_asyncio(client: rlnode.AsyncClient, keys: Keys) -> bool:
    if len(keys) == 1:
        return node_allowed([await client.check(keys[0], ENDPOINT)])
    return node_allowed(await client.batch([rlnode.Check(key, ENDPOINT) for key in keys]))


def redis_blocking(client: redis.Redis, sha: str, keys: Keys) -> bool:
    arguments = (*BUCKET, now_ms())
    if len(keys) == 1:
        return redis_allowed([client.evalsha(sha, 1, keys[0], *arguments)])
    pipeline = client.pipeline(transaction=False)
    for key in keys:
        pipeline.evalsha(sha, 1, key, *arguments)
    return redis_allowed(pipeline.execute())


async def redis_asyncio(client: redis.asyncio.Redis, sha: str, keys: Keys) -> bool:
    arguments = (*BUCKET, now_ms())
    if len(keys) == 1:
        return redis_allowed([await client.evalsha(sha, 1, keys[0], *arguments)])
    pipeline = client.pipeline(transaction=False)
    for key in keys:
        pipeline.evalsha(sha, 1, key, *arguments)
    return redis_allowed(await pipeline.execute())


async def connect(options: argparse.Namespace, stack: AsyncExitStack) -> dict[Case, Call]:
    calls: dict[tuple[str, str, str], Call] = {}
    for transport, address in (("udp", options.udp), ("unix", f"unix://{options.unix}")):
        node = stack.enter_context(rlnode.Client(address, timeout_s=TIMEOUT_S))
        calls["rlnode", "blocking", transport] = partial(node_blocking, node)
        anode = await stack.enter_async_context(rlnode.AsyncClient(address, timeout_s=TIMEOUT_S))
        calls["rlnode", "asyncio", transport] = partial(node_asyncio, anode)

    name = f"redis-py {redis.__version__}"
    store = stack.enter_context(redis.Redis(unix_socket_path=options.redis))
    sha = store.script_load(options.script.read_text(encoding="utf-8"))
    calls[name, "blocking", "unix"] = partial(redis_blocking, store, sha)
    astore = await stack.enter_async_context(redis.asyncio.Redis(unix_socket_path=options.redis))
    calls[name, "asyncio", "unix"] = partial(redis_asyncio, astore, sha)
    return {Case(*label, batch): call for batch in BATCHES for label, call in calls.items()}


async def checks_per_s(case: Case, call: Call, seconds: float) -> float:
    starts = range(0, len(KEYS) - case.batch + 1, case.batch)
    batches = itertools.cycle([KEYS[start : start + case.batch] for start in starts])
    calls, started = 0, time.perf_counter()
    while (elapsed_s := time.perf_counter() - started) < seconds:
        allowed = call(next(batches))
        if not (allowed if isinstance(allowed, bool) else await allowed):
            sys.exit(f"a check was denied or not answered by the server: {case}")
        calls += 1
    return calls * case.batch / elapsed_s


async def measure(options: argparse.Namespace) -> list[dict[str, object]]:
    async with AsyncExitStack() as stack:
        calls = await connect(options, stack)
        for case, call in calls.items():
            await checks_per_s(case, call, WARM_UP_S)
        rates: dict[Case, list[float]] = {case: [] for case in calls}
        # The cases take turns, so that a slow period of the machine affects them alike.
        for _, (case, call) in itertools.product(range(options.rounds), calls.items()):
            rates[case].append(await checks_per_s(case, call, options.seconds))
    return [
        {**case._asdict(), "checks_per_s": round(statistics.median(rounds))}
        for case, rounds in rates.items()
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--udp", required=True, metavar="HOST:PORT", help="the node's UDP listener")
    parser.add_argument("--unix", required=True, metavar="PATH", help="the node's stream socket")
    parser.add_argument("--redis", required=True, metavar="PATH", help="the unix socket of Redis")
    parser.add_argument("--script", required=True, type=Path, help="the token bucket for Redis")
    parser.add_argument("--seconds", type=float, default=1, help="the time per case and round")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    if not HIREDIS_AVAILABLE:
        sys.exit("install hiredis, without which redis-py is slower than it need be")
    rows = asyncio.run(measure(options))
    print(json.dumps({"language": f"Python {platform.python_version()}", "rows": rows}))


if __name__ == "__main__":
    main()
