"""A login that counts only wrong passwords. The node needs a limit with `unit = "failures"`.

uvicorn fastapi_login:app
curl -i localhost:8000/login --json '{"password": "guess"}'
"""

from secrets import compare_digest

from fastapi import Body, FastAPI, HTTPException

from rlnode import Outcome
from rlnode.asgi import RateLimitMiddleware

app = FastAPI()
app.add_middleware(RateLimitMiddleware, outcome=Outcome(failures=[401, 403]))


@app.post("/login")
def login(password: str = Body(embed=True)) -> dict[str, bool]:
    # A real application verifies a stored hash here.
    if not compare_digest(password.encode(), b"right"):
        raise HTTPException(401, "wrong password")
    return {"ok": True}
