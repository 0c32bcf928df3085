"""The failures that the middleware counts while no node does."""

import json
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

import pytest
from scripted_node import PATIENCE_S, ScriptedNode, allow, wait_until
from test_middleware import Response, Sent, call_asgi, call_wsgi

from rlnode import Answer, AsyncClient, Client, Outcome, asgi, wsgi
from rlnode._failures import ENTRIES_MAX, FAILURES_MAX, WINDOW_NS, LocalFailures
from rlnode.wsgi import _read

LOGIN = {"outcome": Outcome([401])}
Serve = Callable[..., Callable[[Sent], Response]]


async def asgi_login(scope: asgi.Scope, _: asgi.Receive, send: asgi.Send) -> None:
    status = int(dict(scope["headers"])[b"x-api-key"])
    await send({"type": "http.response.start", "status": status})
    await send({"type": "http.response.body", "body": b""})


def wsgi_login(environ: wsgi.Environ, start: Any) -> Iterable[bytes]:
    start(f"{environ['HTTP_X_API_KEY']} -", [("content-type", "text/plain")])
    return []


def attempt(status: int = 401, target: str = "/login", ip: str | None = "192.0.2.7") -> Sent:
    """The request's key is the status that it gets from the application."""
    return Sent("POST", target, ip=ip, api_key=str(status))


@pytest.fixture(params=["asgi", "wsgi"])
def serve(request: pytest.FixtureRequest, node: ScriptedNode) -> Serve:
    """Puts one middleware for each set of options before a login, and stops the node."""

    def serve(*layers: dict[str, Any], **settings: Any) -> Callable[[Sent], Response]:
        kinds: dict[str, Any] = {
            "asgi": (asgi, AsyncClient, asgi_login, call_asgi),
            "wsgi": (wsgi, Client, wsgi_login, call_wsgi),
        }
        module, style, app, call = kinds[request.param]
        client = style(timeout_s=PATIENCE_S, **settings)
        for options in reversed(layers):
            app = module.RateLimitMiddleware(app, client, key_header="X-Api-Key", **options)
        return partial(call, app, client)

    node.stop()
    return serve


@pytest.mark.parametrize(
    "layers",
    [
        [LOGIN],
        [{}, LOGIN],
        [{"outcome": Outcome()}, LOGIN],
        [{"outcome": Outcome([403])}, LOGIN],
        [LOGIN, LOGIN],
        [{"outcome": Outcome(lambda status, _: status == 401)}],
    ],
)
def test_sixth_guess_is_refused_without_a_node(serve: Serve, layers: Any) -> None:
    """Every guess passed in an outage."""
    call = serve(*layers)
    assert [call(attempt()).status for _ in range(7)] == [401] * 5 + [429] * 2


def test_refuses_only_that_address_at_that_endpoint(serve: Serve) -> None:
    call = serve(LOGIN)
    for number in range(FAILURES_MAX):
        call(attempt(ip=f"2001:db8::{number}"))
    refusal = call(attempt(200, "//L%4FGIN/", "2001:db8::9"))
    assert (refusal.status, json.loads(refusal.body)["violated-policies"]) == (429, ["local"])
    assert 1 <= int(refusal.headers["retry-after"]) <= 60
    assert not any("ratelimit" in name for name in refusal.headers)
    assert call(attempt(200, "/other", "2001:db8::9")).status == 200
    assert call(attempt(200, "/login", "2001:db8:1::9")).status == 200


@pytest.mark.parametrize(
    ("options", "settings", "sent"),
    [
        (LOGIN, {}, attempt(200)),
        (LOGIN, {}, attempt(500)),
        (LOGIN, {}, attempt(ip=None)),
        (LOGIN, {"on_silence": "allow"}, attempt()),
        ({"outcome": Outcome()}, {}, attempt()),
        ({}, {}, attempt()),
    ],
)
def test_counts_nothing_else(serve: Serve, options: Any, settings: Any, sent: Sent) -> None:
    call = serve(options, **settings)
    assert {call(sent).status for _ in range(FAILURES_MAX + 1)} == {int(sent.api_key or 0)}


def test_a_node_that_is_back_decides_alone(node: ScriptedNode, serve: Serve) -> None:
    call = serve(LOGIN)
    wait_until(lambda: call(attempt()).status == 429)
    node.respond = allow
    node.start()
    wait_until(lambda: call(attempt()).status == 401)


class Table:
    def __init__(self) -> None:
        self.now_ns = 0
        self._failures = LocalFailures(lambda: self.now_ns)

    def guess(self, path: str = "/login") -> Answer:
        request = _read({"REQUEST_METHOD": "POST", "PATH_INFO": path, "REMOTE_ADDR": "::2"}, None)
        answer, count = self._failures.admit(Answer(True, silence="lost"), request)
        if answer and count:
            count()
        return answer


def test_window_begins_with_the_first_failure() -> None:
    table = Table()
    for _ in range(2):
        assert table.guess()
        table.now_ns += WINDOW_NS - 1
        assert all(table.guess() for _ in range(FAILURES_MAX - 1))
        assert table.guess().retry_after_ns == 1
        table.now_ns += 1


def test_full_table_forgets_the_oldest_and_refuses_nobody() -> None:
    table = Table()
    assert all(table.guess() for _ in range(FAILURES_MAX))
    assert all(table.guess(str(number)) for number in range(ENTRIES_MAX - 1))
    assert not table.guess()
    assert table.guess("one more")
    assert table.guess()


def test_long_endpoints_share_an_entry() -> None:
    table = Table()
    assert sum(bool(table.guess("a" * 256 + str(number))) for number in range(9)) == FAILURES_MAX
