"""The address of a caller, also behind a local proxy, and its bucket in a local limit."""

import json
from typing import Any

import pytest
from test_middleware import PACKAGE, Sent, asgi_scope

from rlnode import Check, LocalLimit, asgi, wsgi
from rlnode._forwarding import ALL_HEADERS, Forward, encode_forward
from rlnode._keys import address_key
from rlnode._local import Buckets
from rlnode._passage import Passage

PEERS = json.loads((PACKAGE.parent / "conformance/unix_peers.json").read_bytes())["cases"]


def address(peer: str | None, lines: list[str], **more: Any) -> str:
    """What both kinds of middleware send for these lines of `X-Forwarded-For`."""
    headers = [(b"X-Forwarded-For", line.encode()) for line in lines]
    environ = {"REMOTE_ADDR": peer or "<local>", "HTTP_X_FORWARDED_FOR": ",".join(lines), **more}
    found = asgi._address({**asgi_scope(Sent(ip=peer)), "headers": headers, **more})
    assert wsgi._address(environ) == found
    return found


@pytest.mark.parametrize("peer", [None, "127.0.0.1", "127.0.1.2", "::1", "::ffff:127.0.0.1"])
def test_local_proxy_names_the_caller(peer: str | None) -> None:
    """One guesser blocked all visitors behind a proxy on loopback."""
    for case in PEERS:
        assert address(peer, case["lines"]) == (case["ip"] or peer or "")


def test_other_peers_name_nobody() -> None:
    assert address("192.0.2.8:5001", ["192.0.2.7"]) == "192.0.2.8"
    assert address("[::1234]:5002", ["192.0.2.7"]) == "::1234"
    assert address("::ffff:127.0.0.1", ["127.0.0.1"]) == "::ffff:127.0.0.1"
    named = {"client": ("127.0.0.9", 0), "werkzeug.proxy_fix.orig": {"REMOTE_ADDR": "127.0.0.1"}}
    assert address("127.0.0.9", ["127.0.0.9, 10.0.0.1"], **named) == "127.0.0.9"


def test_caller_that_has_hung_up_is_no_unix_peer() -> None:
    scope = {"server": ("::", 80), "headers": [(b"x-forwarded-for", b"192.0.2.7")]}
    assert asgi._address(scope) == "0.0.0.0"


@pytest.mark.parametrize(
    ("ip", "key"),
    [
        ("fe80::1%eth0", "fe80::/64"),
        ("::1", "::/64"),
        ("64:ff9b:1::C000:207", "64:ff9b:1::c000:207"),
        ("no:address", "no:address"),
    ],
)
def test_key_of_an_unusual_address(ip: str, key: str) -> None:
    assert address_key(ip) == key


def test_local_limit_counts_a_caller_without_a_key_under_its_address() -> None:
    buckets = Buckets(LocalLimit(1, 3600))

    def allows(key: str, ip: str) -> bool:
        return buckets.decide(Check(key, attributes={"ip": ip}), 0).allowed

    assert allows("192.0.2.1", "192.0.2.9")
    assert [allows("-", f"192.0.2.{it}") for it in (1, 2, 1)] == [True, True, False]
    assert [allows("-", f"2001:db8::{it}") for it in (1, 2)] == [True, False]
    assert [allows("ann", f"192.0.2.{it}") for it in (3, 4)] == [True, False]


def forward_of(name: bytes, line: bytes) -> Forward:
    request = Forward("GET", [b"/"], b"", "", b"", [line], lambda it, _: [(name, it[0])])
    request.key_header, request.key_lines = name, [line]
    return request


def test_the_spellings_of_a_credential_share_a_local_bucket() -> None:
    for line in (b"Bearer a", b"bEARER  a,x", b'Token token="a"', b" a "):
        assert forward_of(b"authorization", line).to_check().key == b"a"
    assert forward_of(b"x-api-key", b"Token Labs").to_check().key == b"Token Labs"


def test_an_inner_middleware_asks_again_if_the_node_would_read_another_value() -> None:
    def is_joined(inner: Forward) -> bool:
        state: dict[str, Any] = {}
        outer = forward_of(b"x-user", b"Bearer a")
        encode_forward(outer, ALL_HEADERS, 0)
        with Passage(state, None, outer):
            return Passage(state, None, inner).join(None)

    verified = forward_of(b"x-user", b"Bearer a")
    verified.source = [b"ann"]
    inner = [
        forward_of(b"x-user", b"Bearer a"),
        verified,
        forward_of(b"authorization", b"Bearer a"),
    ]
    assert [is_joined(it) for it in inner] == [True, False, False]
