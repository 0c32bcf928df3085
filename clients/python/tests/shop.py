"""The application of tests/daemon/integrations/middleware.rs, which describes its routes.

Usage: shop.py fastapi|django|flask uvicorn|trio|gunicorn|eventlet

SHOP_MODE=login counts by outcome, and SHOP_MODE=own refuses in its own words.
SHOP_MODE=policy is the application of tests/daemon/integrations/policy.
SHOP_KEY_HEADER names another header for the key.
"""

import importlib
import os
import posixpath
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from typing import Any

if sys.argv[-1] == "eventlet":
    importlib.import_module("eventlet").monkey_patch()

from rlnode import AsyncClient, Client, Outcome, asgi, wsgi

PORT, FILES = int(os.environ["PORT"]), os.environ["FILES"]
MODE = os.environ.get("SHOP_MODE", "")
MODES: dict[str, dict[str, Any]] = {
    "": {},
    "policy": {},
    "login": {"outcome": Outcome([401, 403])},
    "own": {"headers": False, "on_denied": lambda *_: (418, {}, "slow down")},
}
OPTIONS = {"key_header": os.environ.get("SHOP_KEY_HEADER", "X-Api-Key"), **MODES[MODE]}
TIMEOUT_S = None if MODE == "login" else 10
SHOP = {"Access-Control-Allow-Origin": "https://shop.example"}
EVERY_METHOD = ["GET", "POST", "OPTIONS", "PUT"]
ROUTES = {
    "/login": ["POST"],
    "/resetPassword": ["POST"],
    "/orders/": ["POST"],
    "/forgot": ["POST"],
    "/users/<id>": ["GET"],
    "/relay": ["GET"],
    "/twice": ["GET"],
    "/runs": ["GET"],
    "/api": ["GET", "OPTIONS"],
    "/any": EVERY_METHOD,
}
OWN_HEADERS = {
    "/relay": {"X-RateLimit-Remaining": "4999"},
    "/api": SHOP,
    "/any": {"Access-Control-Allow-Origin": "*"},
}
runs: list[str] = []


def respond(route: str, method: str) -> tuple[str, int, dict[str, str]]:
    """Returns the body, the status and the headers."""
    if method not in ROUTES[route]:
        return "", 405, {}
    if route == "/runs":
        return str(len(runs)), 200, {}
    if (route, method) == ("/api", "OPTIONS"):
        return "", 204, {**SHOP, "Access-Control-Allow-Headers": "x-api-key"}
    runs.append(route)
    return "ran", 200, OWN_HEADERS.get(route, {})


def log_in(query: Mapping[str, Any]) -> int:
    """Returns the status."""
    runs.append("/login")
    time.sleep(int(query.get("ms", 0)) / 1000)
    if query.get("password") == "crash":
        raise RuntimeError("the login has crashed")
    return 200 if query.get("password") == "right" else 401


def stream(query: Mapping[str, Any]) -> Iterator[bytes]:
    yield b"first\n"
    time.sleep(int(query.get("ms", 0)) / 1000)
    yield b"last\n"


async def async_stream(query: Mapping[str, Any]) -> AsyncIterator[bytes]:
    yield b"first\n"
    await importlib.import_module("anyio").sleep(int(query.get("ms", 0)) / 1000)
    yield b"last\n"


def fastapi_shop(_: bool) -> Any:
    from fastapi import FastAPI, Request, Response
    from fastapi.responses import StreamingResponse
    from fastapi.staticfiles import StaticFiles

    def handler(route: str) -> Callable[[Request], Any]:
        async def handle(request: Request) -> Response:
            return Response(*respond(route, request.method))

        return handle

    app = FastAPI(root_path="/shop")
    if MODE == "login":
        app.add_route("/login", lambda it: Response("ran", log_in(it.query_params)), ["POST"])
        app.add_route("/stream", lambda it: StreamingResponse(async_stream(it.query_params)))
    for route, methods in ROUTES.items():
        app.add_api_route(route.replace("<id>", "{id}"), handler(route), methods=methods)
    app.add_route("/keys", lambda it: Response("\n".join(it.headers.getlist("X-Api-Key"))))
    files = StaticFiles(directory=FILES)

    @app.get("/{path:path}")
    async def file(path: str, request: Request) -> Response:
        return await files.get_response(posixpath.normpath(path).lstrip("/"), request.scope)

    return app


def django_shop(is_asgi: bool) -> Any:
    from django.conf import settings
    from django.core.asgi import get_asgi_application
    from django.core.wsgi import get_wsgi_application
    from django.http import HttpRequest, HttpResponse, StreamingHttpResponse
    from django.urls import path
    from django.views.static import serve

    def view(request: HttpRequest, route: str, **_: str) -> HttpResponse:
        body, status, headers = respond(route, request.method or "")
        return HttpResponse(body, status=status, headers=headers)

    patterns = [path(route[1:], view, {"route": route}) for route in ROUTES]
    if MODE == "login":
        chunks = async_stream if is_asgi else stream
        patterns[:0] = [
            path("login", lambda it: HttpResponse("ran", status=log_in(it.GET))),
            path("stream", lambda it: StreamingHttpResponse(chunks(it.GET))),
        ]
    patterns.append(path("keys", lambda it: HttpResponse(it.headers["X-Api-Key"])))
    patterns.append(path("<path:path>", serve, {"document_root": FILES}))
    urls = type("Urls", (), {"urlpatterns": patterns})
    settings.configure(ROOT_URLCONF=urls, ALLOWED_HOSTS=["*"], FORCE_SCRIPT_NAME="/shop")
    return get_asgi_application() if is_asgi else get_wsgi_application()


def flask_shop(_: bool) -> Any:
    from flask import Flask, request

    app = Flask("shop", static_folder=FILES, static_url_path="")
    app.add_url_rule("/keys", "keys", lambda: request.headers["X-Api-Key"])
    if MODE == "login":
        app.add_url_rule("/login", "login", lambda: ("ran", log_in(request.args)), methods=["POST"])
        app.add_url_rule("/stream", "stream", lambda: stream(request.args))
    for route, methods in ROUTES.items():
        app.add_url_rule(
            route, route, lambda route=route, **_: respond(route, request.method), methods=methods
        )
    return app


def as_asked(header: Callable[[str], str]) -> tuple[int, list[tuple[str, str]], bytes]:
    """Returns the status, the headers and the body that a request's headers ask for."""
    lines = [it.partition(":") for it in header("answer-header").split(",") if it]
    size = header("answer-bytes")
    body = b"x" * int(size) if size else b"application"
    headers = [(name, value.strip()) for name, _, value in lines]
    return int(header("answer-status") or 200), headers, body


async def policy_asgi(scope: asgi.Scope, receive: asgi.Receive, send: asgi.Send) -> None:
    await receive()
    status, headers, body = as_asked(
        lambda name: b",".join(it[1] for it in scope["headers"] if it[0] == name.encode()).decode()
    )
    lines = [(name.encode(), value.encode()) for name, value in headers]
    await send({"type": "http.response.start", "status": status, "headers": lines})
    await send({"type": "http.response.body", "body": body})


def policy_wsgi(environ: wsgi.Environ, start_response: Any) -> list[bytes]:
    environ["wsgi.input"].read()
    status, headers, body = as_asked(
        lambda name: environ.get("HTTP_" + name.upper().replace("-", "_"), "")
    )
    start_response(f"{status} OK", headers)
    return [body]


def limit_asgi(app: asgi.App) -> asgi.App:
    from starlette.middleware.gzip import GZipMiddleware

    # This layer stands between the middleware and the application's own prefix.
    app = GZipMiddleware(app)
    options: dict[str, Any] = {"client": AsyncClient(timeout_s=TIMEOUT_S), **OPTIONS}
    once = asgi.RateLimitMiddleware(app, **options, skip=lambda it: it["path"] == "/runs")
    twice = asgi.RateLimitMiddleware(once, **options, skip=lambda it: it["path"] != "/twice")

    async def front(scope: asgi.Scope, receive: asgi.Receive, send: asgi.Send) -> None:
        if forwarded := dict(scope.get("headers", ())).get(b"x-forwarded-for"):
            scope["client"] = (forwarded.decode(), 0)
        if scope.get("path") == "/forgot":
            await importlib.import_module("anyio").sleep(0.03)
        await twice(scope, receive, send)

    return front


def limit_wsgi(app: Any) -> Any:
    options: dict[str, Any] = {"client": Client(timeout_s=TIMEOUT_S), **OPTIONS}
    once = wsgi.RateLimitMiddleware(app, **options, skip=lambda it: it["PATH_INFO"] == "/runs")
    twice = wsgi.RateLimitMiddleware(once, **options, skip=lambda it: it["PATH_INFO"] != "/twice")

    def front(environ: wsgi.Environ, start_response: Any) -> Any:
        environ["REMOTE_ADDR"] = environ.get("HTTP_X_FORWARDED_FOR", environ["REMOTE_ADDR"])
        if environ["PATH_INFO"] == "/forgot":
            time.sleep(0.03)
        return twice(environ, start_response)

    return front


def serve(server: str, app: Any) -> None:
    load, address = importlib.import_module, f"127.0.0.1:{PORT}"
    if server == "uvicorn":
        load("uvicorn").run(app, port=PORT, log_level="error", lifespan="off")
    elif server == "trio":
        config = load("hypercorn").Config.from_mapping(bind=[address])
        load("trio").run(load("hypercorn.trio").serve, app, config)
    elif server == "eventlet":
        listener = load("eventlet").listen(("127.0.0.1", PORT))
        load("eventlet.wsgi").server(listener, app, log_output=False, minimum_chunk_size=1)
    else:
        # The worker notices within the time-out that its parent was killed.
        sys.argv[1:] = ["--no-control-socket", "--timeout", "10", "--bind", address, "unused"]
        if MODE == "login":
            sys.argv += ["--threads", "64"]
        if MODE == "policy":
            sys.argv += ["--threads", "2", "--header-map", "dangerous"]
        gunicorn = load("gunicorn.app.wsgiapp").WSGIApplication()
        gunicorn.callable = app
        gunicorn.run()


def main(framework: str, server: str) -> None:
    is_asgi = server in ("uvicorn", "trio")
    if MODE == "policy" and is_asgi:
        return serve(server, asgi.RateLimitMiddleware(policy_asgi, AsyncClient(timeout_s=10)))
    if MODE == "policy":
        return serve(server, wsgi.RateLimitMiddleware(policy_wsgi, Client(timeout_s=10)))
    app = {"fastapi": fastapi_shop, "django": django_shop, "flask": flask_shop}[framework](is_asgi)
    return serve(server, limit_asgi(app) if is_asgi else limit_wsgi(app))


if __name__ == "__main__":
    main(*sys.argv[1:])
