"""An API that sells a streaming language model to organisations. docs/guide/plans.md explains it.

sqlite3 api.db < multi_tenant_api.sql
uvicorn multi_tenant_api:app
"""

import asyncio
import os
import sqlite3
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from math import ceil
from typing import Annotated, Any, Literal

from fastapi import Depends, FastAPI, Header, HTTPException
from fastapi.responses import StreamingResponse
from pydantic import BaseModel, Field
from starlette.types import Receive, Scope, Send

from rlnode import AsyncClient, AsyncReservation

CALLER_QUERY = """select id, org, project, priority, plan
    from api_keys left join current_subscriptions using (org) where token = ?"""
MICRODOLLARS_PER_TOKEN = {"small": 1, "large": 15}
OUTPUT_TOKENS_MIN = 16
SHARED_LIMIT = "capacity"

database = sqlite3.connect(os.environ.get("API_DB", "api.db"))
database.row_factory = sqlite3.Row
limiter = AsyncClient(timeout_s=1)
open_calls: set[asyncio.Task[Any]] = set()


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    """A server cancels the open calls at its shutdown. They must settle before the process ends."""
    async with limiter:
        yield
        await asyncio.gather(*open_calls, return_exceptions=True)


app = FastAPI(lifespan=lifespan)


class Chat(BaseModel):
    model: Literal["small", "large"]
    prompt: str
    max_tokens: int = Field(default=4096, ge=1, le=100_000)


class MeteredStream(StreamingResponse):
    """Unwinds `cleanup` when the response has ended, however it ended."""

    def __init__(self, tokens: AsyncIterator[str], cleanup: AsyncExitStack) -> None:
        super().__init__(tokens, media_type="text/plain")
        self.cleanup = cleanup

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async with self.cleanup:
            await super().__call__(scope, receive, send)


async def authenticate(x_api_key: Annotated[str, Header()] = "") -> dict[str, str]:
    """Returns the caller's row. An organisation without a subscription has no `plan`."""
    row = database.execute(CALLER_QUERY, [x_api_key]).fetchone()
    if row is None:
        raise HTTPException(401)
    return {name: value for name, value in dict(row).items() if value is not None}


Caller = Annotated[dict[str, str], Depends(authenticate)]


@app.get("/rate_limit")
async def rate_limit(caller: Caller) -> dict[str, dict[str, int | None]]:
    answer = await limiter.peek(caller.pop("id"), attributes=caller, details=True)
    if answer.silence:
        raise HTTPException(503)
    return {
        it.limit_name: {
            "limit": it.limit,
            "remaining": it.remaining,
            "reset_s": ceil((it.reset_after_ns or 0) / 1e9),
        }
        for it in answer.details
        if it.limit_name != SHARED_LIMIT
    }


@app.post("/v1/chat")
async def chat(call: Chat, caller: Caller) -> MeteredStream:
    price = MICRODOLLARS_PER_TOKEN[call.model]
    prompt_tokens, output_tokens = len(call.prompt.split()), 0
    if task := asyncio.current_task():
        open_calls.add(task)
        task.add_done_callback(open_calls.discard)

    def cost(output_tokens: int) -> dict[str, int]:
        tokens = prompt_tokens + output_tokens
        return {"tokens": tokens, "microdollars": tokens * price}

    async def relay(stream: AsyncIterator[str]) -> AsyncIterator[str]:
        nonlocal output_tokens
        async for token in stream:
            output_tokens += 1
            yield token

    reservation = await limiter.reserve(
        caller.pop("id"),
        attributes=caller,
        cost=cost(call.max_tokens),
        min_cost=cost(min(OUTPUT_TOKENS_MIN, call.max_tokens)),
    )
    if reservation.answer.silence:
        raise HTTPException(503)
    if not reservation:
        wait_s = reservation.answer.retry_after_s
        headers = {} if wait_s is None else {"Retry-After": str(ceil(wait_s))}
        status = 503 if reservation.answer.limit_name == SHARED_LIMIT else 429
        raise HTTPException(status, reservation.answer.limit_name, headers)

    async with AsyncExitStack() as cleanup:
        # From here on, a call that ends without a commit releases the reservation.
        await cleanup.enter_async_context(reservation)
        cleanup.callback(asyncio.create_task(keep_open(reservation)).cancel)
        granted = min(reservation.granted["tokens"], reservation.granted["microdollars"] // price)
        try:
            stream = await call_model(call.prompt, max_tokens=granted - prompt_tokens)
        except ConnectionError:
            raise HTTPException(502) from None
        cleanup.push_async_callback(lambda: reservation.commit(cost(output_tokens)))
        return MeteredStream(relay(stream), cleanup.pop_all())


async def keep_open(reservation: AsyncReservation) -> None:
    while reservation.ttl_s:
        await asyncio.sleep(reservation.ttl_s / 2)
        await reservation.renew()


async def call_model(prompt: str, max_tokens: int) -> AsyncIterator[str]:
    """A stand-in that repeats the prompt, one word per token. Three words change its behaviour."""
    if prompt == "refuse":
        raise ConnectionRefusedError

    async def generate() -> AsyncIterator[str]:
        for word in prompt.split()[:max_tokens]:
            if word == "fail":
                raise ConnectionResetError
            await asyncio.sleep(3600 if word == "think" else 0)
            yield f"{word} "

    return generate()
