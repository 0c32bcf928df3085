"""The ASGI and WSGI middleware, the examples and the README against a scripted node."""

import asyncio
import importlib
import json
import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import unquote
from wsgiref.util import setup_testing_defaults
from wsgiref.validate import validator

import pytest
from frames import NO_CREDENTIAL, OTHER_HEADERS, UNSUPPORTED, Forward, decision, status
from scripted_node import PATIENCE_S, ScriptedNode, allow, in_turn, overloaded, replying

from rlnode import Answer, AsyncClient, Client, LocalLimit, OnSilence, _core, asgi, wsgi
from rlnode._forwarding import _FIELDS_MAX, HeaderList

PACKAGE = Path(__file__).parents[1]
QUOTA_EXCEEDED = "https://iana.org/assignments/http-problem-types#quota-exceeded"


@dataclass
class Sent:
    method: str = "GET"
    target: str = "/"
    prefix: str = ""
    ip: str | None = "192.0.2.7"
    api_key: str | None = None
    query: str = ""
    headers: dict[str, str] = field(default_factory=dict)

    @property
    def lines(self) -> dict[str, str]:
        return self.headers | ({} if self.api_key is None else {"x-api-key": self.api_key})


@dataclass
class Response:
    status: int
    headers: dict[str, str]
    body: bytes
    answer: Answer | None


def forwards(node: ScriptedNode) -> list[Forward]:
    return [it for it in node.records if isinstance(it, Forward)]


def asgi_scope(sent: Sent) -> asgi.Scope:
    return {
        "type": "http",
        "method": sent.method,
        "path": sent.prefix + unquote(sent.target),
        "root_path": sent.prefix,
        "query_string": sent.query.encode(),
        "client": (sent.ip, 1) if sent.ip else None,
        "headers": [(name.encode(), value.encode()) for name, value in sent.lines.items()],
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
        "QUERY_STRING": sent.query,
    }
    if sent.ip:
        environ["REMOTE_ADDR"] = sent.ip
    for name, value in sent.lines.items():
        environ["HTTP_" + name.upper().replace("-", "_")] = value.encode().decode("latin-1")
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
    assert response.answer.headers == ('"per-key";r=1', '"per-key";q=2')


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
    ("sent", "paths"),
    [
        (Sent("HEAD", "//%4cogin/../", query="a=%20"), ["//Login/../?a=%20"]),
        (Sent(target="/a%3Ab%2Fc%3Fd%23%2541%C3%A9"), ["/a:b/c%3Fd%23%2541%C3%A9"]),
        (Sent(target="/login", prefix="/api"), ["/login"]),
        (Sent(target="", prefix="/api"), ["/"]),
        (Sent(target="/shopping"), ["/shopping"]),
        (Sent(target="/shop/a%0A"), ["/shop/a%0A", "/a%0A", "/shop/a", "/a"]),
    ],
)
def test_target_follows_the_router(
    node: ScriptedNode, serve: Serve, sent: Sent, paths: list[str]
) -> None:
    serve(prefix="/shop/")(sent)
    (record,) = forwards(node)
    assert (record.method, record.target, record.address) == (sent.method, paths[0], sent.ip)
    assert record.notes == [("path", it) for it in paths[1:]]
    assert (record.key, record.endpoint, record.attributes, record.costs) == ("", "", {}, {})


def test_sends_only_the_headers_that_the_node_reads(node: ScriptedNode, serve: Serve) -> None:
    listed = replying(decision(list_id=7, names=["x-plan-b"]))
    node.respond = in_turn(listed, allow, replying(status(OTHER_HEADERS)))
    call = serve(key_header="X-Api-Key")
    sent = Sent(api_key="ann", headers={"host": "shop", "X_Plan.b": "pro"})
    assert [call(sent).status for _ in range(4)] == [200] * 4
    every, some = (0, ["ann", "pro", "shop"]), (7, ["ann", "pro"])
    got = [(it.list_id, sorted(value for _, value in it.headers)) for it in forwards(node)]
    assert got == [every, some, some, every, every]
    assert {it.host for it in forwards(node)} == {"shop"}


def test_remembers_a_bounded_number_of_header_names() -> None:
    names = HeaderList(1, [b"a"])
    assert not any(names[f"HTTP_{number}"] for number in range(2 * _FIELDS_MAX + 1))
    assert (names[b"b" * 200], len(names)) == (b"", 1)


def test_key_from_a_header(node: ScriptedNode, serve: Serve) -> None:
    call = serve(key_header="X-Api-Key")
    preflight = Sent("OPTIONS", headers={"origin": "a", "access-control-request-method": "GET"})
    for sent in (Sent(api_key="é"), Sent(api_key=""), Sent(), preflight):
        call(sent)
    keys = [(it.key, it.key_header) for it in forwards(node)]
    assert keys == [("", "x-api-key"), ("-", ""), ("-", ""), ("", "")]
    assert ("x-api-key", "é") in forwards(node)[0].headers
    with pytest.raises(ValueError, match="not both"):
        serve(key_header="X-Api-Key", key=str)


def test_functions_shape_or_skip_the_check(node: ScriptedNode, serve: Serve) -> None:
    assert serve(skip=lambda _: True)(Sent()).headers == {"content-type": "text/plain"}
    serve(
        key=lambda _: "k", endpoint=lambda _: "e", attributes=lambda _: {"a": "b"}, cost=lambda _: 3
    )(Sent())
    (record,) = node.records
    assert (record.key, record.endpoint, record.costs) == ("k", "e", {"": 3})
    assert record.attributes == {"a": "b"}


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

    call = serve(LocalLimit(1, 3600), key_header="X-Api-Key")
    first, second, *others = map(call, [Sent(), Sent(), Sent(api_key="a"), Sent(ip="::2")])
    assert [it.status for it in (first, second, *others)] == [200, 429, 200, 200]
    assert json.loads(second.body)["violated-policies"] == ["local"]
    assert "retry-after" in second.headers
    assert not any("ratelimit" in name for name in [*first.headers, *second.headers])


def test_error_never_passes(node: ScriptedNode, serve: Serve) -> None:
    for sent in (
        Sent(target="/" + "%FF" * 30_000),
        Sent(headers=dict.fromkeys("ab", "c" * 40_000)),
    ):
        assert serve()(sent).status == 431
    assert serve(cost=lambda _: None)(Sent()).status == 500
    assert serve(key=lambda _: 42)(Sent()).status == 500
    for code in (2, OTHER_HEADERS):
        node.respond = replying(status(code))
        assert serve()(Sent()).status == 500


def test_refuses_with_the_status_of_the_node(node: ScriptedNode, serve: Serve) -> None:
    for code, own in ((403, 418), (503, 418), (400, 400)):
        node.respond = replying(decision(allowed=False, http_status=code, detail="two keys"))
        problem = json.loads(serve()(Sent()).body)
        assert (problem["status"], problem["detail"] == "two keys") == (code, code == 400)
        assert serve(on_denied=lambda *_: (418, {}, ""))(Sent()).status == own


def test_old_node_gets_the_policy(
    node: ScriptedNode, serve: Serve, caplog: pytest.LogCaptureFixture
) -> None:
    node.respond = replying(status(UNSUPPORTED))
    assert [serve(it)(Sent()).status for it in ("allow", "deny")] == [200, 503]
    assert "upgrade the node first" in caplog.text


def test_busy_client_lets_nothing_pass(node: ScriptedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_core, "CALLS_MAX", 0)
    client = AsyncClient()
    assert call_asgi(asgi.RateLimitMiddleware(asgi_app, client), client, Sent()).status == 503


def test_asgi_strips_only_whole_prefixes(node: ScriptedNode) -> None:
    client = AsyncClient(timeout_s=PATIENCE_S)
    scope = asgi_scope(Sent(target="/apiary"))
    scope["root_path"] = "/api"
    run_asgi(asgi.RateLimitMiddleware(asgi_app, client), scope, client)
    assert forwards(node)[0].target == "/apiary"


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
    call = serve(policy)
    assert [call(Sent()).status for _ in range(2)] == statuses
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
    [code] = re.findall(r"<!--test:first-->\n```python\n(.*?)```", readme, re.DOTALL)
    command = [sys.executable, "-B", "-c", code]
    env = {"RLNODE_ADDR": f"unix://{tmp_path}/n.sock"}
    output = subprocess.check_output(command, cwd=PACKAGE, env=env, text=True)
    assert re.fullmatch(r"no node answered \(\w+\); allowed: \w+\n", output)
