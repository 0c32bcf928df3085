"""A login that counts wrong passwords and its own errors separately, by address and by account.

docs/guide/login.md has the limits.

uvicorn fastapi_login:app
curl -i localhost:8000/login --json '{"account": "ann", "password": "guess"}'
"""

from secrets import compare_digest
from unicodedata import normalize

from fastapi import Body, FastAPI, HTTPException

from rlnode import AsyncClient, BusyError, Outcome
from rlnode.asgi import RateLimitMiddleware

client = AsyncClient(on_silence="deny", timeout_s=1)
app = FastAPI()
outcome = Outcome(failures=[401, 403], error_unit="errors")
app.add_middleware(RateLimitMiddleware, client=client, outcome=outcome)
# A flood can fill the middleware's client, so the handler has its own.
accounts = AsyncClient(on_silence="deny", timeout_s=1)


@app.post("/login")
async def login(account: str = Body(max_length=254), password: str = Body()) -> dict[str, bool]:
    # Use the spelling by which you look the account up.
    account = normalize("NFKC", account).strip().casefold() or "-"
    estimate = {"requests": 0, "failures": 1, "errors": 1}
    try:
        attempt = await accounts.reserve(account, "account", cost=estimate)
    except BusyError:
        raise HTTPException(503, "try again later") from None
    if not attempt:
        raise HTTPException(503 if attempt.answer.silence else 429, "try again later")
    try:
        user = await authenticate(account, password)
    except Exception:
        await attempt.commit({"failures": 0, "errors": 1})
        raise
    await attempt.commit({"failures": 0 if user else 1, "errors": 0})
    if not user:
        raise HTTPException(401, "wrong password")
    return {"ok": True}


async def authenticate(account: str, password: str) -> str | None:
    """A real application loads the user from its database, and verifies the stored hash."""
    is_right = compare_digest(password.encode(), b"right")
    return account if is_right else None
