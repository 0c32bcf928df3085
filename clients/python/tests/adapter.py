"""Lets the contract tests of all clients drive this one.

Usage: adapter.py blocking|asyncio SETTINGS

SETTINGS is JSON with `addresses`, `timeout_ms`, `on_silence` and credentials. Each line of the
input has `checks`, which are one batch, or single calls at once if `concurrent` is true. Each line
of the output has their results. A line with `reservation` instead is one reserve or settlement.
"""

import asyncio
import json
import sys
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from rlnode import Answer, AsyncClient, Check, Client, CredentialError, Error, LocalLimit, Settled

Json = dict[str, Any]
THREADS_MAX = 64
CREDENTIALS = ("token", "token_file", "ca_file", "cert_file", "key_file", "server_name")


def read_checks(request: Json) -> tuple[list[Check], bool]:
    checks = [Check(cost=fields.pop("costs", 1), **fields) for fields in request["checks"]]
    return checks, request.get("concurrent", False)


def call(client: Client | AsyncClient, check: Check) -> Any:
    return getattr(client, check.op)(
        check.key,
        check.endpoint,
        cost=check.cost,
        attributes=check.attributes,
        details=check.details,
    )


def call_reservation(client: Client | AsyncClient, fields: Json) -> Any:
    if "ttl_ms" in fields:
        fields["ttl_s"] = fields.pop("ttl_ms") / 1000
    return getattr(client, fields.pop("op"))(fields.pop("subject"), **fields)


def write_reservation(result: Any) -> None:
    if isinstance(result, Settled):
        fields = {"accepted": result.accepted, "outcome": result.outcome}
    else:
        fields = {**to_json(result.answer), "id": result.id, "granted": result.granted}
    ttl_ms = result.ttl_s and round(result.ttl_s * 1000)
    print(json.dumps([{**fields, "ttl_ms": ttl_ms}]), flush=True)


def to_json(result: Answer | BaseException) -> Json:
    if isinstance(result, CredentialError):
        return {"error": "credential", "message": str(result)}
    if isinstance(result, Error):
        return {"error": str(result)}
    if isinstance(result, BaseException):
        raise result
    retry_ns = result.retry_after_ns
    return {
        "allowed": result.allowed,
        "silence": result.silence,
        "limit_name": result.limit_name,
        "limit": result.limit,
        "remaining": result.remaining,
        "retry_after_ms": None if retry_ns is None else -(-retry_ns // 1_000_000),
        "reason": result.reason,
        "details": [detail.limit_name for detail in result.details],
    }


def write_results(results: Sequence[Answer | BaseException]) -> None:
    print(json.dumps([to_json(result) for result in results]), flush=True)


def serve_blocking(client: Client) -> None:
    with client, ThreadPoolExecutor(THREADS_MAX) as pool:
        for request in map(json.loads, sys.stdin):
            if "reservation" in request:
                try:
                    write_reservation(call_reservation(client, request["reservation"]))
                except CredentialError as error:
                    write_results([error])
                continue
            checks, is_concurrent = read_checks(request)
            if is_concurrent:
                calls = [pool.submit(call, client, check) for check in checks]
                write_results([it.exception() or it.result() for it in calls])
            else:
                write_results(client.batch(checks))


async def serve_asyncio(client: AsyncClient) -> None:
    async with client:
        # The loop keeps running between lines, as it does in a server.
        while line := await asyncio.to_thread(sys.stdin.readline):
            if "reservation" in (request := json.loads(line)):
                try:
                    write_reservation(await call_reservation(client, request["reservation"]))
                except CredentialError as error:
                    write_results([error])
                continue
            checks, is_concurrent = read_checks(request)
            if is_concurrent:
                calls = map(partial(call, client), checks)
                write_results(await asyncio.gather(*calls, return_exceptions=True))
            else:
                write_results(await client.batch(checks))


def main(style: str, text: str) -> None:
    settings = json.loads(text)
    policy = settings["on_silence"]
    if isinstance(policy, dict):
        policy = LocalLimit(policy["count"], policy["period_ms"] / 1000)
    options: Json = {"on_silence": policy, **{name: settings.get(name) for name in CREDENTIALS}}
    if "timeout_ms" in settings:
        options["timeout_s"] = settings["timeout_ms"] / 1000
    if style == "blocking":
        serve_blocking(Client(settings["addresses"], **options))
    elif style == "asyncio":
        asyncio.run(serve_asyncio(AsyncClient(settings["addresses"], **options)))
    else:
        sys.exit(f"unknown style `{style}`; choose blocking or asyncio")


if __name__ == "__main__":
    main(*sys.argv[1:])
