// A login that counts only wrong passwords. The node needs a limit with `unit = "failures"`.
//   curl -i localhost:3000/login --json '{"password": "guess"}'
import express from "express";
import { rateLimit } from "rlnode/express";

const app = express();
const limit = rateLimit({ outcome: { failures: [401, 403] } });
app.post("/login", limit, express.json(), (/** @type {Login} */ request, response) => {
  // A real application verifies a stored hash here.
  if (request.body?.password === "right") response.json({ ok: true });
  else response.status(401).json({ detail: "wrong password" });
});
app.listen(Number(process.env.PORT ?? 3000), "127.0.0.1");

/** @typedef {{ body?: { password?: unknown } }} Login */
