// Sends 20 pipelined calls through ioredis (10 should pass), then 3 checks in a transaction
// (2 should pass), and prints the results.
import { createRequire } from "node:module";

const require = createRequire(process.argv[2] + "/");
const { Redis } = require("ioredis");

const client = new Redis({
  port: Number(process.argv[3]),
  retryStrategy: () => null,
  maxRetriesPerRequest: 0,
  connectTimeout: 2000,
});
client.on("error", () => {});
const value = ([error, answer]) => {
  if (error) throw error;
  return answer;
};
const field = (answer, name) => answer[answer.indexOf(name) + 1];
try {
  const pipeline = client.pipeline();
  for (let n = 0; n < 20; n += 1) {
    pipeline.call("CL.THROTTLE", "ioredis", "9", "10", "3600");
  }
  const answers = (await pipeline.exec()).map(value);
  const checked = await client.call("RL.CHECK", "alice", "GET /", "COST", "2");
  const transaction = client.multi();
  for (let n = 0; n < 3; n += 1) {
    transaction.call("RL.CHECK", "bob", "GET /", "COST", "40");
  }
  const allowed = (await transaction.exec()).map(value).map((answer) => field(answer, "allowed"));
  const passed = answers.filter((answer) => answer[0] === 0).length;
  console.log(passed, answers.length - passed, answers[19][1], field(checked, "remaining"), ...allowed);
} catch {
  console.log("gone");
}
process.exit(0);
