// Sends 20 concurrent calls through node-redis (10 should pass), then 3 checks in a transaction
// (2 should pass), and prints the results.
import { createRequire } from "node:module";

const require = createRequire(process.argv[2] + "/");
const { createClient } = require("redis");

const client = createClient({
  socket: { port: Number(process.argv[3]), reconnectStrategy: false, connectTimeout: 2000 },
  RESP: Number(process.argv[4]),
});
client.on("error", () => {});
// RESP2 returns a decision as a flat list of names and values.
const field = (answer, name) =>
  Array.isArray(answer) ? answer[answer.indexOf(name) + 1] : (answer[name] ?? answer.get?.(name));
try {
  await client.connect();
  const calls = Array.from({ length: 20 }, () =>
    client.sendCommand(["CL.THROTTLE", "node-redis", "9", "10", "3600"]),
  );
  const answers = await Promise.all(calls);
  const checked = await client.sendCommand(["RL.CHECK", "alice", "GET /", "COST", "2"]);
  const transaction = client.multi();
  for (let n = 0; n < 3; n += 1) {
    transaction.addCommand(["RL.CHECK", "bob", "GET /", "COST", "40"]);
  }
  const allowed = (await transaction.exec()).map((answer) => Number(field(answer, "allowed")));
  const passed = answers.filter((answer) => answer[0] === 0).length;
  console.log(passed, answers.length - passed, answers[19][1], field(checked, "remaining"), ...allowed);
} catch {
  console.log("gone");
}
process.exit(0);
