"""Lets the shared tests drive this client. clients/conformance/README.md lists the messages.

Usage: adapter.py blocking|asyncio
"""

import asyncio
import inspect
import json
import socket
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from functools import partial
from typing import Any

from rlnode import (
    Answer,
    AsyncClient,
    Check,
    Client,
    CredentialError,
    Error,
    InvalidCheckError,
    LocalLimit,
    RejectedError,
    Settled,
)

Json = dict[str, Any]
STYLES: dict[str, type[Client | AsyncClient]] = {"blocking": Client, "asyncio": AsyncClient}
THREADS = ThreadPoolExecutor(64)
ERRORS = {CredentialError: "credential", InvalidCheckError: "invalid", RejectedError: "rejected"}


async def main(style: type[Client | AsyncClient]) -> None:
    async with AsyncExitStack() as scope:
        # The loop keeps running between lines, as it does in a server.
        while line := await asyncio.to_thread(sys.stdin.readline):
            message = json.loads(line)
            results = []
            if "open" in message:
                await scope.aclose()
                try:
                    client = await enter(scope, open_client(style, message["open"]))
                except ValueError as error:
                    results = [InvalidCheckError(error)]
            elif "reservation" in message:
                results = await reserve_or_settle(client, **message["reservation"])
            else:
                results = await check(client, **message)
            print(json.dumps(list(map(to_json, results))), flush=True)


def open_client(style: type[Client | AsyncClient], settings: Json) -> Client | AsyncClient:
    if ips := settings.pop("ips", None):
        found = [(socket.AF_INET, socket.SOCK_DGRAM, 0, "", (ip, 0)) for ip in ips]
        vars(socket)["getaddrinfo"] = lambda *_, **__: found
    if isinstance(policy := settings.get("on_silence"), dict):
        settings["on_silence"] = LocalLimit(policy["count"], policy["period_ms"] / 1000)
    if "timeout_ms" in settings:
        settings["timeout_s"] = settings.pop("timeout_ms") / 1000
    return style(**settings)


async def check(client: Client | AsyncClient, checks: list[Json], concurrent: bool) -> Any:
    for fields in checks:
        fields["cost"] = fields.pop("costs", 1)
    if concurrent:
        return await asyncio.gather(*(call(client, **fields) for fields in checks))
    return await call(client, "batch", [Check(**fields) for fields in checks])


async def reserve_or_settle(
    client: Client | AsyncClient, op: str, subject: str, steps: Any = None, **fields: Any
) -> list[Any]:
    result = await call(client, op, subject, **fields)
    if steps is None:
        return [result]
    async with AsyncExitStack() as scope:
        guard = await enter(scope, result)
        return [guard, *[await call(guard, **step) for step in steps]]


async def call(target: object, op: str = "check", *args: object, **fields: Any) -> Any:
    """Returns the result or the error of a method. One that blocks runs in a thread."""
    if "ttl_ms" in fields:
        fields["ttl_s"] = fields.pop("ttl_ms") / 1000
    method = partial(getattr(target, op), *args, **fields)
    try:
        if inspect.iscoroutinefunction(method):
            return await method()
        return await asyncio.wrap_future(THREADS.submit(method))
    except Error as error:
        return error


async def enter(scope: AsyncExitStack, target: Any) -> Any:
    if hasattr(target, "__aenter__"):
        return await scope.enter_async_context(target)
    return scope.enter_context(target)


def to_json(result: Any) -> Json:
    if isinstance(result, Error):
        (kind,) = (name for error, name in ERRORS.items() if isinstance(result, error))
        return {"error": kind, "message": str(result)}
    if isinstance(result, Answer):
        retry_ns = result.retry_after_ns
        return {
            **pick(result, "allowed", "silence", "limit_name", "limit", "remaining", "reason"),
            "retry_after_ms": None if retry_ns is None else -(-retry_ns // 1_000_000),
            "details": [detail.limit_name for detail in result.details],
        }
    ttl = {"ttl_ms": result.ttl_s and round(result.ttl_s * 1000)}
    if isinstance(result, Settled):
        return pick(result, "accepted", "outcome", "unknown_units") | ttl
    return to_json(result.answer) | pick(result, "id", "granted") | ttl


def pick(source: object, *names: str) -> Json:
    return {name: getattr(source, name) for name in names}


if __name__ == "__main__":
    asyncio.run(main(STYLES[sys.argv[1]]))
