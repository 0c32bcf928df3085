"""The ASGI and WSGI middleware, the examples and the README against a scripted node."""

import asyncio
import importlib
import json
import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import unquote
from wsgiref.util import setup_testing_defaults
from wsgiref.validate import validator

import pytest
from frames import NO_CREDENTIAL, decision, status
from scripted_node import PATIENCE_S, ScriptedNode, overloaded, replying

from rlnode import Answer, AsyncClient, Client, LocalLimit, OnSilence, _core, asgi, wsgi

PACKAGE = Path(__file__).parents[1]
QUOTA_EXCEEDED = "https://iana.org/assignments/http-problem-types#quota-exceeded"


@dataclass
class Sent:
    method: str = "GET"
    target: str = "/"
    prefix: str = ""
    ip: str | None = "192.0.2.7"
    api_key: str | None = None


@dataclass
class Response:
    status: int
    headers: dict[str, str]
    body: bytes
    answer: Answer | None


def asgi_scope(sent: Sent) -> asgi.Scope:
    return {
        "type": "http",
        "method": sent.method,
        "path": sent.prefix + unquote(sent.target),
        "root_path": sent.prefix,
        "query_string": b"",
        "client": (sent.ip, 1) if sent.ip else None,
        "headers": [] if sent.api_key is None else [(b"x-api-key", sent.api_key.encode())],
    }


def run_asgi(app: asgi.App, scope: asgi.Scope, client: AsyncClient) -> list[asgi.Message]:
    messages = []

    async def send(message: asgi.Message) -> None:
        messages.append(message)

    async def main() -> None:
        async with client:
            await app(scope, asyncio.Queue[asgi.Message]().get, send)

    asyncio.run(main())
    return messages


def call_asgi(app: asgi.App, client: AsyncClient, sent: Sent) -> Response:
    scope = asgi_scope(sent)
    start, body = run_asgi(app, scope, client)
    headers = {name.decode(): value.decode() for name, value in start["headers"]}
    return Response(start["status"], headers, body["body"], scope.get("state", {}).get("rlnode"))


def call_wsgi(app: Any, client: Client, sent: Sent) -> Response:
    environ: dict[str, Any] = {
        "REQUEST_METHOD": sent.method,
        "SCRIPT_NAME": sent.prefix,
        "PATH_INFO": unquote(sent.target, "latin-1"),
        "QUERY_STRING": "",
    }
    if sent.ip:
        environ["REMOTE_ADDR"] = sent.ip
    if sent.api_key is not None:
        environ["HTTP_X_API_KEY"] = sent.api_key.encode().decode("latin-1")
    setup_testing_defaults(environ)
    starts: list[Any] = []
    with client:
        # This `start_response` returns no `write`, which the application never calls.
        chunks: Any = validator(app)(environ, lambda *arguments: starts.append(arguments))  # type: ignore[arg-type]
        body = b"".join(chunks)
        chunks.close()
    ((line, headers, *_),) = starts
    lowered = {name.lower(): value for name, value in headers}
    return Response(int(line[:3]), lowered, body, environ.get("rlnode.answer"))


async def asgi_app(scope: asgi.Scope, receive: asgi.Receive, send: asgi.Send) -> None:
    if scope["type"] == "websocket":
        await send({"type": "websocket.accept"})
        return
    headers = [(b"content-type", b"text/plain")]
    await send({"type": "http.response.start", "status": 200, "headers": headers})
    await send({"type": "http.response.body", "body": b"hello"})


def wsgi_app(environ: wsgi.Environ, start_response: Any) -> Iterable[bytes]:
    start_response("200 OK", [("content-type", "text/plain")])
    return [b"hello"]


Serve = Callable[..., Callable[[Sent], Response]]


@pytest.fixture(params=["asgi", "wsgi"])
def serve(request: pytest.FixtureRequest, node: ScriptedNode) -> Serve:
    def serve(policy: OnSilence = "allow", **options: Any) -> Callable[[Sent], Response]:
        if request.param == "asgi":
            aclient = AsyncClient(timeout_s=PATIENCE_S, on_silence=policy)
            return partial(
                call_asgi, asgi.RateLimitMiddleware(asgi_app, aclient, **options), aclient
            )
        client = Client(timeout_s=PATIENCE_S, on_silence=policy)
        return partial(call_wsgi, wsgi.RateLimitMiddleware(wsgi_app, client, **options), client)

    return serve


def test_allows_with_headers(serve: Serve) -> None:
    response = serve()(Sent())
    assert (response.status, response.body) == (200, b"hello")
    assert response.headers == {
        "content-type": "text/plain",
        "x-ratelimit-limit": "2",
        "x-ratelimit-remaining": "1",
        "x-ratelimit-reset": "1700000001",
        "ratelimit": '"per-key";r=1',
        "ratelimit-policy": '"per-key";q=2',
    }
    assert response.answer is not None
    assert response.answer.remaining == 1


def test_denies_with_a_problem(serve: Serve) -> None:
    *_, response = map(serve(), [Sent()] * 3)
    assert response.status == 429
    assert response.headers == {
        "content-type": "application/problem+json",
        "content-length": str(len(response.body)),
        "x-ratelimit-limit": "2",
        "x-ratelimit-remaining": "0",
        "x-ratelimit-reset": "1700000001",
        "ratelimit": '"per-key";r=0',
        "ratelimit-policy": '"per-key";q=2',
        "retry-after": "2",
        "cache-control": "no-store",
    }
    assert json.loads(response.body) == {
        "type": QUOTA_EXCEEDED,
        "title": "Request cannot be satisfied as assigned quota has been exceeded",
        "status": 429,
        "detail": "denied by `per-key` (limit); it would pass in 1501 ms",
        "violated-policies": ["per-key"],
        "limit_name": "per-key",
        "limit": 2,
        "remaining": 0,
        "reset_after_ms": 60_000,
        "retry_after_ms": 1501,
        "reason": "limit",
    }


def test_permanent_denial_has_no_retry(node: ScriptedNode, serve: Serve) -> None:
    banned = decision(allowed=False, name="", reason=5, limit=None, retry_ns=None)
    node.respond = replying(banned)
    response = serve()(Sent())
    problem = json.loads(response.body)
    assert set(response.headers) == {"content-type", "content-length", "cache-control"}
    assert (problem["type"], problem["detail"]) == ("about:blank", "denied (banned); no wait helps")


def test_unlimited_request_gets_no_headers(node: ScriptedNode, serve: Serve) -> None:
    node.respond = replying(decision(limit=None, remaining=None))
    assert serve()(Sent()).headers == {"content-type": "text/plain"}


def test_waits_for_its_turn(node: ScriptedNode, serve: Serve) -> None:
    node.respond = replying(decision(delay_ns=200_000_000))
    started = time.monotonic()
    assert serve()(Sent()).status == 200
    assert time.monotonic() - started >= 0.2


@pytest.mark.parametrize(
    ("sent", "endpoint"),
    [
        (Sent("POST", "//%6cogin"), "POST /login"),
        (Sent("HEAD", "/Login/"), "GET /Login/"),
        (Sent(target="/login%0A"), "GET /login"),
        (Sent(target="/users%3Alogin%2Fa"), "GET /users:login/a"),
        (Sent(target="/a%3Fb%23%2541%C3%A9"), "GET /a%3Fb%23%2541%C3%A9"),
        (Sent(target="/login", prefix="/api"), "GET /login"),
        (Sent(target="", prefix="/api"), "GET /"),
    ],
)
def test_endpoint_follows_the_router(
    node: ScriptedNode, serve: Serve, sent: Sent, endpoint: str
) -> None:
    serve()(sent)
    assert node.records[0].endpoint == endpoint


@pytest.mark.parametrize(
    ("ip", "key"),
    [
        ("192.0.2.7", "192.0.2.7"),
        ("::ffff:192.0.2.7", "192.0.2.7"),
        ("2001:db8:1:2:3::4", "2001:db8:1:2::/64"),
        ("fe80::1%eth0", "fe80::/64"),
        ("2001:0:0:1::4", "2001:0:0:1::/64"),
        ("::1", "::/64"),
        ("64:ff9b::c000:207", "192.0.2.7"),
        ("64:ff9b:1::C000:207", "64:ff9b:1::c000:207"),
        ("no:address", "no:address"),
        (None, "-"),
    ],
)
def test_default_key_is_the_address(
    node: ScriptedNode, serve: Serve, ip: str | None, key: str
) -> None:
    serve()(Sent(ip=ip))
    assert node.records[0].key == key
    assert node.records[0].attributes == ({"ip": ip} if ip else {})


def test_key_from_a_header(node: ScriptedNode, serve: Serve) -> None:
    call = serve(key_header="X-Api-Key")
    for api_key in ("é", "", None):
        call(Sent(api_key=api_key))
    assert [record.key for record in node.records] == ["é", "-", "-"]
    with pytest.raises(ValueError, match="not both"):
        serve(key_header="X-Api-Key", key=str)


def test_functions_shape_or_skip_the_check(node: ScriptedNode, serve: Serve) -> None:
    assert serve(skip=lambda _: True)(Sent()).headers == {"content-type": "text/plain"}
    serve(
        key=lambda _: "k", endpoint=lambda _: "e", attributes=lambda _: {"a": "b"}, cost=lambda _: 3
    )(Sent())
    (record,) = node.records
    assert (record.key, record.endpoint, record.costs) == ("k", "e", {"": 3})
    assert record.attributes == {"ip": "192.0.2.7", "a": "b"}


def test_silent_node_gets_the_policy(node: ScriptedNode, serve: Serve) -> None:
    node.respond = overloaded
    passed = serve("allow")(Sent())
    assert (passed.status, passed.headers) == (200, {"content-type": "text/plain"})
    assert passed.answer == Answer(True, silence="overloaded")

    denied = serve("deny")(Sent())
    assert (denied.status, denied.headers["retry-after"]) == (503, "1")
    assert json.loads(denied.body) == {
        "type": "about:blank",
        "title": "Service Unavailable",
        "status": 503,
        "detail": "the rate limiter does not answer",
    }

    first, second = map(serve(LocalLimit(1, 3600)), [Sent()] * 2)
    assert (first.status, second.status) == (200, 429)
    assert json.loads(second.body)["violated-policies"] == ["local"]
    assert "retry-after" in second.headers
    assert not any("ratelimit" in name for name in [*first.headers, *second.headers])


def test_error_never_passes(node: ScriptedNode, serve: Serve) -> None:
    for target in ("/" + "%FF" * 30_000, "/files/%2e%2e/health", "/./login"):
        assert serve()(Sent(target=target)).status == 400
    assert serve(key=lambda _: 42)(Sent()).status == 500
    node.respond = replying(status(2))
    assert serve()(Sent()).status == 500


def test_a_forwarded_port_makes_no_new_key(node: ScriptedNode, serve: Serve) -> None:
    for ip in ("192.0.2.7:5001", "[2001:db8::7]:5002"):
        serve()(Sent(ip=ip))
    assert [record.key for record in node.records] == ["192.0.2.7", "2001:db8::/64"]


@pytest.mark.parametrize("is_strict", [True, False])
def test_wsgi_ignores_a_trailing_slash_if_flask_does(node: ScriptedNode, is_strict: bool) -> None:
    flask = importlib.import_module("flask").Flask("shop")
    client = Client(timeout_s=PATIENCE_S)
    app = wsgi.RateLimitMiddleware(flask.wsgi_app, client)
    flask.add_url_rule("/login", "login", lambda: "ran", strict_slashes=is_strict)
    environ = {"PATH_INFO": "/login/"}
    setup_testing_defaults(environ)
    body = b"".join(app(environ, lambda *_: lambda _: None))
    client.close()
    assert (body == b"ran") != is_strict
    assert ("path-ignores" in node.records[0].attributes) != is_strict


def test_busy_client_lets_nothing_pass(node: ScriptedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_core, "CALLS_MAX", 0)
    client = AsyncClient()
    call = partial(call_asgi, asgi.RateLimitMiddleware(asgi_app, client), client)
    assert [call(Sent(target=target)).status for target in ("/", "/" * 2 + "a" * 70_000)] == [
        503,
        400,
    ]


@pytest.mark.parametrize(("name", "keys"), [("X-Api-Key", []), ("X-Forwarded-For", ["first"])])
def test_asgi_lets_only_a_list_repeat_as_the_key_header(
    node: ScriptedNode, name: str, keys: list[str]
) -> None:
    client = AsyncClient(timeout_s=PATIENCE_S)
    scope = asgi_scope(Sent())
    scope["headers"] = [(name.encode(), b"first"), (name.lower().encode(), b"second")]
    start, _ = run_asgi(asgi.RateLimitMiddleware(asgi_app, client, key_header=name), scope, client)
    assert [record.key for record in node.records] == keys
    assert (start["status"] == 400) == (not keys)


def test_asgi_strips_only_whole_prefixes(node: ScriptedNode) -> None:
    client = AsyncClient(timeout_s=PATIENCE_S)
    scope = asgi_scope(Sent(target="/apiary"))
    scope["root_path"] = "/api"
    run_asgi(asgi.RateLimitMiddleware(asgi_app, client), scope, client)
    assert node.records[0].endpoint == "GET /apiary"


def test_asgi_limits_websockets_but_not_lifespan(node: ScriptedNode) -> None:
    client = AsyncClient(timeout_s=PATIENCE_S)
    app = asgi.RateLimitMiddleware(asgi_app, client)
    run_asgi(app, {"type": "lifespan"}, client)
    assert node.requests == []
    scope = {**asgi_scope(Sent()), "type": "websocket"}
    del scope["method"]
    kinds = [run_asgi(app, dict(scope), client)[0]["type"] for _ in range(3)]
    assert kinds == ["websocket.accept", "websocket.accept", "websocket.close"]
    scope["extensions"] = {"websocket.http.response": {}}
    assert run_asgi(app, scope, client)[0]["status"] == 429


def test_asgi_awaits_async_functions(node: ScriptedNode) -> None:
    def returning(value: object) -> Any:
        async def function(_: asgi.Scope) -> object:
            return value

        return function

    values = {
        "key": "ann",
        "endpoint": "e",
        "attributes": {"plan": "pro"},
        "cost": 3,
        "skip": False,
    }
    functions = {name: returning(value) for name, value in values.items()}
    client = AsyncClient(timeout_s=PATIENCE_S)
    call_asgi(asgi.RateLimitMiddleware(asgi_app, client, **functions), client, Sent())
    (record,) = node.records
    assert (record.key, record.endpoint, record.costs) == ("ann", "e", {"": 3})
    assert record.attributes["plan"] == "pro"
    with pytest.raises(TypeError, match="`skip` is async"):
        wsgi.RateLimitMiddleware(wsgi_app, skip=functions["skip"])


@pytest.mark.parametrize(("server", "ip"), [(("::", 80), "0.0.0.0"), (("/socket", None), None)])
def test_asgi_caller_without_an_address(node: ScriptedNode, server: object, ip: str | None) -> None:
    client = AsyncClient(timeout_s=PATIENCE_S)
    scope = {**asgi_scope(Sent(ip=None)), "server": server}
    run_asgi(asgi.RateLimitMiddleware(asgi_app, client), scope, client)
    assert node.records[0].attributes.get("ip") == ip


@pytest.mark.parametrize(
    ("limits", "checked"),
    [
        (("all", "all"), ["GET /login"]),
        (("short", "long"), ["GET /login", "GET /shop/login"]),
    ],
)
def test_own_prefix_gives_two_readings(
    node: ScriptedNode, serve: Serve, limits: tuple[str, str], checked: list[str]
) -> None:
    node.respond = lambda request: [
        request.reply(*(decision(name=limits["shop" in it.endpoint]) for it in request.records))
    ]
    serve(prefix="/shop/")(Sent(target="/shop/login"))
    assert [record.endpoint for record in node.records if record.op == "check"] == checked


def test_fastapi_example(node: ScriptedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    client = AsyncClient(timeout_s=PATIENCE_S)
    monkeypatch.setattr(asgi, "AsyncClient", lambda: client)
    app = importlib.import_module("fastapi_rlnode").app
    assert [call_asgi(app, client, Sent(api_key=key)).status for key in "aaab"] == [
        200,
        200,
        429,
        200,
    ]


def test_django_example(node: ScriptedNode) -> None:
    app = importlib.import_module("django_rlnode").application
    app.client = client = Client(timeout_s=PATIENCE_S)
    assert [call_wsgi(app, client, Sent(api_key=key)).status for key in "aaab"] == [
        200,
        200,
        429,
        200,
    ]


@pytest.mark.parametrize("transport", ["tls"])
@pytest.mark.parametrize(
    ("policy", "statuses"),
    [("allow", [200, 200]), ("deny", [503, 503]), (LocalLimit(1, 60), [200, 429])],
)
def test_refused_credential_is_logged_counted_and_decided_by_the_policy(
    node: ScriptedNode,
    serve: Serve,
    policy: OnSilence,
    statuses: list[int],
    caplog: pytest.LogCaptureFixture,
) -> None:
    node.greet = lambda hello: hello.error(NO_CREDENTIAL)
    call = serve(policy, prefix="/shop")
    assert [call(Sent(target=target)).status for target in ("/", "/shop/a")] == statuses
    assert isinstance(call, partial)
    assert call.args[0].client.credential_fallbacks == 2
    (report,) = (it.message for it in caplog.records if it.levelname == "ERROR")
    assert "requires a credential" in report


def test_readme_code_runs(node: ScriptedNode) -> None:
    readme = (PACKAGE / "README.md").read_text(encoding="utf-8")
    outputs = [
        subprocess.check_output([sys.executable, "-B", "-c", code], cwd=PACKAGE, text=True)
        for code in re.findall(r"```python\n(.*?)```", readme, re.DOTALL)
    ]
    # The code keeps its short time-outs, so on a slow machine the policy may answer.
    assert re.fullmatch(
        r"(1 requests left|no node answered .*)\n"
        r"True \w+\nTrue\nTrue\nthe key is empty.*\ncharged 80\n",
        "".join(outputs),
    )
    assert node.records[0].key == "alice"


def test_first_example_says_that_no_node_answers(tmp_path: Path) -> None:
    readme = (PACKAGE / "README.md").read_text(encoding="utf-8")
    code = re.findall(r"```python\n(.*?)```", readme, re.DOTALL)[0]
    command = [sys.executable, "-B", "-c", code]
    env = {"RLNODE_ADDR": f"unix://{tmp_path}/n.sock"}
    output = subprocess.check_output(command, cwd=PACKAGE, env=env, text=True)
    assert re.fullmatch(r"no node answered \(\w+\); allowed: \w+\n", output)
