// A login that counts wrong passwords and its own errors separately, by address and by account.
// docs/guide/login.md has the limits.
//   curl -i localhost:3000/login --json '{"account": "ann", "password": "guess"}'
import express from "express";
import { Client } from "rlnode";
import { rateLimit } from "rlnode/express";

const options = {
  client: new Client({ onSilence: "deny" }),
  outcome: { failures: [401, 403], errorUnit: "errors" },
};
// Use the spelling by which you look the account up.
const accountOf = (/** @type {Login} */ { body }) =>
  typeof body?.account === "string" ? body.account.normalize("NFKC").trim().toLowerCase() : "";
const byAddress = rateLimit(options);
const byAccount = rateLimit({
  ...options,
  key: accountOf,
  endpoint: () => "account",
  cost: () => 0,
  headers: false,
});

const app = express();
app.post(
  "/login",
  byAddress,
  express.json(),
  byAccount,
  (/** @type {Login} */ request, response) => {
    // A real application verifies the stored hash of `accountOf(request)` here.
    if (request.body?.password === "right") response.json({ ok: true });
    else response.status(401).json({ detail: "wrong password" });
  },
);
app.listen(Number(process.env.PORT ?? 3000), "127.0.0.1");

/** @typedef {{ body?: { account?: unknown, password?: unknown } }} Login */
