"""What a case works with: scripted nodes, and the client under test behind its adapter."""

import json
import select
import subprocess
from collections.abc import Iterable
from contextlib import ExitStack
from types import SimpleNamespace as Result
from typing import Any

import pytest

from certificates import Authority
from scripted_node import IPS, PATIENCE_S, Script, ScriptedNode, allow, wait_until

# The time-out of a case that waits for it to expire. It is half of the silence that ends a
# connection, which leaves a busy machine as much room before the time-out as after it.
SHORT_MS = 250
# No message or log may show it.
TOKEN = "the-secret-of-the-shop"

Json = dict[str, Any]


class Client:
    """Drives an adapter with the messages that README.md lists."""

    def __init__(self, name: str, adapter: subprocess.Popen[str]) -> None:
        self.name = name
        self._adapter = adapter

    def check(self, key: str = "a", **fields: object) -> Result:
        return self.at_once([{"key": key, **fields}])[0]

    def at_once(self, checks: Iterable[Json]) -> list[Result]:
        return self.ask(checks=list(checks), concurrent=True)

    def batch(self, keys: Iterable[str]) -> list[Result]:
        return self.ask(checks=[{"key": key} for key in keys], concurrent=False)

    def reserve(self, key: str = "a", **fields: object) -> Result:
        return self.ask(reservation={"op": "reserve", "subject": key, **fields})[0]

    def settle(self, op: str, reservation_id: str, **fields: object) -> Result:
        return self.ask(reservation={"op": op, "subject": reservation_id, **fields})[0]

    def guard(self, *steps: Json, **fields: object) -> list[Result]:
        """Reserves, makes each call on the guard, and ends its scope. Returns all results."""
        return self.ask(reservation={"op": "reserve", "subject": "a", "steps": steps, **fields})

    def is_answered(self) -> bool:
        return gist(self.check("a")) == "a"

    def ask(self, **message: object) -> list[Result]:
        output = self._adapter.stdout
        assert output
        print(json.dumps(message, default=str), file=self._adapter.stdin, flush=True)
        if not select.select([output], [], [], 2 * PATIENCE_S)[0]:
            self._adapter.kill()
        if not (line := output.readline()):
            pytest.fail("the adapter hung or crashed")
        assert TOKEN not in line
        return [Result(**{"error": None, **it}) for it in json.loads(line)]


class Stage(ExitStack):
    """Starts the nodes of one case, and stops them at its end."""

    def __init__(self, client: Client, authority: Authority) -> None:
        super().__init__()
        self.client = client
        self.authority = authority
        self._ips = IPS.copy()

    def node(self, transport: str = "unix", script: Script = allow, **where: Any) -> ScriptedNode:
        if (self.client.name, transport) == ("node", "seqpacket"):
            pytest.skip("Node.js has no such sockets")
        tls = self.authority.node_context() if transport == "tls" else None
        node = self.enter_context(ScriptedNode(transport, tls, **where))
        node.respond = script
        return node

    def tier(self, transport: str, script: Script = allow) -> list[ScriptedNode]:
        first = self.node(transport, script)
        return [first, *(self.node(transport, script, ip=ip, port=first.port) for ip in IPS[1:])]

    def connect(self, *nodes: ScriptedNode, **changes: object) -> Client:
        """Replaces the client with a patient one. A setting of `None` has its default."""
        assert self.open(**{"addresses": [it.address for it in nodes], **changes}) == []
        return self.client

    def connect_warm(self, *nodes: ScriptedNode) -> Client:
        """A client with the default time-out, after its first call. Only that gets just 20 ms."""
        client = self.connect(*nodes, timeout_ms=None)
        wait_until(client.is_answered)
        return client

    def connect_by_name(self, tier: list[ScriptedNode], **changes: object) -> Client:
        address = tier[0].address.replace(IPS[0], "tier.test")
        # Like many name servers, this one changes its order.
        self._ips.reverse()
        return self.connect(addresses=[address], ips=self._ips, **changes)

    def open(self, **changes: object) -> list[Result]:
        """Like `connect`, but returns any error."""
        ca_file = self.authority.folder / "ca.crt"
        settings = {"timeout_ms": PATIENCE_S * 1000, "ca_file": ca_file, **changes}
        return self.client.ask(open={name: it for name, it in settings.items() if it is not None})


def gist(result: Result) -> str:
    """The kind of the error, the cause of the silence, or else the name of the limit."""
    return str(result.error or result.silence or result.limit_name)


def gists(results: Iterable[Result]) -> list[str]:
    return list(map(gist, results))


def numbered(count: int) -> list[str]:
    return list(map(str, range(count)))


def over(*transports: str) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("transport", transports)


every_transport = over("udp", "unix", "seqpacket", "tcp", "tls")
