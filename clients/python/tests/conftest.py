"""Fixtures that run a scripted node, and connect to it."""

import asyncio
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest
from awaiting import Awaiting, Connect
from certificates import Authority
from frames import Forward, Record, decision
from scripted_node import PATIENCE_S, Script, ScriptedNode, allow, by_op

from rlnode import AsyncClient, Client


@pytest.fixture(scope="session")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("authority"))


@pytest.fixture
def transport() -> str:
    """A test overrides this with a parameter of the same name."""
    return "unix"


@pytest.fixture
def node(
    transport: str, authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> Iterator[ScriptedNode]:
    tls = authority.node_context() if transport == "tls" else None
    monkeypatch.setenv("RLNODE_CA_FILE", str(authority.folder / "ca.crt"))
    with ScriptedNode(transport, tls) as node:
        node.respond = two_per_key()
        monkeypatch.setenv("RLNODE_ADDR", node.address)
        yield node


def two_per_key() -> Script:
    usage: Counter[str] = Counter()

    def answer(record: Record) -> bytes:
        key = record.key
        if isinstance(record, Forward):
            key = key or dict(record.headers).get(record.key_header, record.address)
        usage[key] += record.op in ("check", "reserve", "forward")
        if (remaining := 2 - usage[key]) < 0:
            return decision(allowed=False, remaining=0, retry_ns=1_500_000_001)
        granted = record.minimums if record.op == "reserve" else None
        return decision(remaining=remaining, granted=granted)

    return by_op(
        lambda it: [it.reply(*map(answer, it.records))], commit=allow, release=allow, renew=allow
    )


@pytest.fixture(params=["blocking", "asyncio"])
def connect(request: pytest.FixtureRequest, node: ScriptedNode) -> Iterator[Connect]:
    with ExitStack() as stack:

        def connect(
            addresses: Any = None, timeout_s: float | None = PATIENCE_S, **options: Any
        ) -> Any:
            if request.param == "blocking":
                return stack.enter_context(Client(addresses, timeout_s=timeout_s, **options))
            loop = asyncio.new_event_loop()
            stack.callback(loop.close)
            client = Awaiting(AsyncClient(addresses, timeout_s=timeout_s, **options), loop)
            stack.callback(client.aclose)
            return client

        yield connect
