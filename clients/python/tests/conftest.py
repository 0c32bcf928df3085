"""Fixtures that run a fake node, and connect to it."""

import asyncio
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from awaiting import Awaiting, Connect
from certificates import Authority
from fake_node import PATIENCE_S, FakeNode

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
) -> Iterator[FakeNode]:
    tls = authority.node_context() if transport == "tls" else None
    monkeypatch.setenv("RLNODE_CA_FILE", str(authority.folder / "ca.crt"))
    # The paths of `tmp_path` can be too long for a socket.
    with tempfile.TemporaryDirectory() as folder:
        node = FakeNode(transport, Path(folder), tls)
        monkeypatch.setenv("RLNODE_ADDR", node.address)
        yield node
        node.stop()


@pytest.fixture(params=["blocking", "asyncio"])
def connect(request: pytest.FixtureRequest, node: FakeNode) -> Iterator[Connect]:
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
