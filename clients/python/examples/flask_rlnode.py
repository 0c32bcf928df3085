from flask import Flask

from rlnode import Client, LocalLimit
from rlnode.wsgi import RateLimitMiddleware

app = Flask(__name__)
client = Client(on_silence=LocalLimit(1000, period_s=60))
# Flask takes middleware by this assignment, although its types declare a method.
app.wsgi_app = RateLimitMiddleware(app.wsgi_app, client, key_header="X-Api-Key")  # type: ignore[method-assign]


@app.get("/")
def index() -> dict[str, str]:
    return {"hello": "world"}
