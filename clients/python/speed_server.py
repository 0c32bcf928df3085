"""Serves one route with a limit that never denies, so that `scripts/figures interfaces` can compare
the CPU time of the middleware with that of its usual alternative.

python speed_server.py fastapi|flask none|rlnode|redis ADDRESS PORT
"""

import os
import sys
from pathlib import Path

import fastapi
import flask
import limits
import slowapi
import uvicorn

from rlnode import AsyncClient, Client, asgi, wsgi

RATE = "1000000/hour"
HEADER = "X-Api-Key"
HOST = "127.0.0.1"


def fastapi_app(limiter: str, address: str) -> fastapi.FastAPI:
    app = fastapi.FastAPI()

    async def index(request: fastapi.Request) -> dict[str, str]:
        return {"hello": "world"}

    def key_of(request: fastapi.Request) -> str:
        return request.headers.get(HEADER, "-")

    if limiter == "rlnode":
        app.add_middleware(asgi.RateLimitMiddleware, client=AsyncClient(address), key_header=HEADER)
    if limiter == "redis":
        app.state.limiter = slowapi.Limiter(key_of, storage_uri=f"redis://{address}")
    app.get("/")(app.state.limiter.limit(RATE)(index) if limiter == "redis" else index)
    return app


def flask_app(limiter: str, address: str) -> object:
    app = flask.Flask(__name__)
    app.get("/")(lambda: {"hello": "world"})
    if limiter == "rlnode":
        return wsgi.RateLimitMiddleware(app, Client(address), key_header=HEADER)
    if limiter == "redis":
        # Flask-Limiter does this, and more.
        storage = limits.storage.RedisStorage(f"redis://{address}")
        counter = limits.strategies.FixedWindowRateLimiter(storage)
        rate = limits.parse(RATE)

        @app.before_request
        def count() -> None:
            if not counter.hit(rate, flask.request.headers.get(HEADER, "-")):
                flask.abort(429)

    return app


def main() -> None:
    framework, limiter, address, port = sys.argv[1:]
    if framework == "fastapi":
        uvicorn.run(fastapi_app(limiter, address), host=HOST, port=int(port), log_level="error")
        return
    options = ["--bind", f"{HOST}:{port}", "--chdir", str(Path(__file__).parent), "--threads", "4"]
    app = f"speed_server:flask_app({limiter!r}, {address!r})"
    os.execv(sys.executable, [sys.executable, "-B", "-m", "gunicorn", *options, app])


if __name__ == "__main__":
    main()
