"""The key of a header, of a caller without one, and of a caller behind a unix socket."""

import json
from pathlib import Path
from typing import Any

import pytest
from scripted_node import PATIENCE_S, ScriptedNode
from test_middleware import Sent, asgi_app, asgi_scope, run_asgi, wsgi_app

from rlnode import AsyncClient, Check, Client, LocalLimit, asgi, wsgi
from rlnode._keys import header_key
from rlnode._local import Buckets
from rlnode._model import UnfitRequestError

Json = dict[str, Any]
both_kinds = pytest.mark.parametrize("kind", ["asgi", "wsgi"])


def cases(name: str) -> list[Json]:
    text = (Path(__file__).parents[2] / "conformance" / name).read_text(encoding="utf-8")
    found: list[Json] = json.loads(text)["cases"]
    return found


def ask(kind: str, name: str, lines: list[str], ip: str | None, **options: Any) -> int:
    """Sends the lines of one header, and returns the status. `None` is a unix socket."""
    if kind == "asgi":
        client = AsyncClient(timeout_s=PATIENCE_S)
        scope = asgi_scope(Sent(ip=ip))
        scope["headers"] = [(name.encode(), line.encode("latin-1")) for line in lines]
        start, _ = run_asgi(asgi.RateLimitMiddleware(asgi_app, client, **options), scope, client)
        return int(start["status"])
    environ = {"REQUEST_METHOD": "GET", "REMOTE_ADDR": ip or ""}
    environ["HTTP_" + name.upper().replace("-", "_")] = ",".join(lines)
    starts: list[Any] = []
    with Client(timeout_s=PATIENCE_S) as blocking:
        app: Any = wsgi.RateLimitMiddleware(wsgi_app, blocking, **options)
        app(environ, lambda line, *_: starts.append(line))
    return int(starts[0][:3])


@pytest.mark.parametrize("case", cases("header_keys.json"))
def test_header_gives_the_key_of_a_gateway(case: Json) -> None:
    name = case["header"].lower().encode()
    lines = [line.encode("latin-1") for line in case["lines"]]
    if case.get("is_refused"):
        with pytest.raises(UnfitRequestError):
            header_key(name, lines)
    else:
        assert header_key(name, lines).decode("latin-1") == (case["key"] or "")


@both_kinds
def test_spellings_share_a_key_and_a_comma_merges_none(node: ScriptedNode, kind: str) -> None:
    """Each spelling of the scheme had its own quota, and WSGI cut the key at a comma."""
    for line in ("Bearer ann", "bEARER  ann", "a,b", "Bearer"):
        ask(kind, "Authorization", [line], "192.0.2.7", key_header="Authorization")
    assert ask(kind, "Authorization", ["Basic YQ==YQ"], None, key_header="authorization") == 400
    assert [it.key for it in node.records] == ["ann", "ann", "a,b", "-"]
    assert node.records[-1].attributes == {"ip": "192.0.2.7"}


@both_kinds
def test_unix_peer_names_the_caller(node: ScriptedNode, kind: str) -> None:
    """Without an address, a limit by `{ip}` applied to nobody."""
    for case in cases("unix_peers.json"):
        ask(kind, "X-Forwarded-For", case["lines"], None)
        record = node.records[-1]
        assert (record.attributes.get("ip"), record.key) == (case["ip"], case["ip"] or "-")


@both_kinds
def test_caller_with_an_address_cannot_name_another(node: ScriptedNode, kind: str) -> None:
    ask(kind, "X-Forwarded-For", ["192.0.2.7"], "127.0.0.1")
    assert node.records[0].attributes == {"ip": "127.0.0.1"}


def test_caller_that_has_hung_up_is_no_unix_peer(node: ScriptedNode) -> None:
    client = AsyncClient(timeout_s=PATIENCE_S)
    scope = {**asgi_scope(Sent(ip=None)), "server": ("::", 80)}
    scope["headers"] = [(b"x-forwarded-for", b"192.0.2.7")]
    run_asgi(asgi.RateLimitMiddleware(asgi_app, client), scope, client)
    assert node.records[0].attributes == {"ip": "0.0.0.0"}


def test_local_limit_counts_a_caller_without_a_key_under_its_address() -> None:
    buckets = Buckets(LocalLimit(1, 3600))

    def allows(key: str, ip: str) -> bool:
        return buckets.decide(Check(key, attributes={"ip": ip}), 0).allowed

    assert allows("192.0.2.1", "192.0.2.9")
    assert [allows("-", f"192.0.2.{it}") for it in (1, 2, 1)] == [True, True, False]
    assert [allows("-", f"2001:db8::{it}") for it in (1, 2)] == [True, False]
    assert [allows("ann", f"192.0.2.{it}") for it in (3, 4)] == [True, False]
