"""A login that counts only wrong passwords, by address and by account.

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
app.add_middleware(RateLimitMiddleware, client=client, outcome=Outcome(failures=[401, 403]))
# A flood can fill the middleware's client, so the handler has its own.
accounts = AsyncClient(on_silence="deny", timeout_s=1)


@app.post("/login")
async def login(account: str = Body(max_length=254), password: str = Body()) -> dict[str, bool]:
    # Use the spelling by which you look the account up.
    account = normalize("NFKC", account).strip().casefold() or "-"
    try:
        attempt = await accounts.reserve(account, "account", cost={"requests": 0, "failures": 1})
    except BusyError:
        raise HTTPException(503, "try again later") from None
    if not attempt:
        raise HTTPException(503 if attempt.answer.silence else 429, "try again later")
    # A real application verifies a stored hash here. After an exception, the failure stays charged.
    is_right = compare_digest(password.encode(), b"right")
    await attempt.commit({"failures": 0 if is_right else 1})
    if not is_right:
        raise HTTPException(401, "wrong password")
    return {"ok": True}
