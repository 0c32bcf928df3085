export { Client, type ClientOptions } from "./client.js";
export { LocalLimit } from "./local-limit.js";
export type { Reservation } from "./reservation.js";
export { CheckError } from "./types.js";
export type { Answer, Bytes, Check, CheckOptions, Cost, Credentials, Detail, Freshness, Operation, Reason, ReserveOptions, Settled, SettleOutcome, Silence, Verdict, } from "./types.js";
