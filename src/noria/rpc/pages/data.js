// A short-lived cache of answers, so that every part of a page can simply ask for what it needs.

import { call } from "./rpc.js";

export const NO_METHOD = -32601;
export const NO_NODE = 4900;
export const PRUNED = 4444;
/** An answer lasts for one tick of the page's clock, except for these costly or slowly changing ones. */
const TICKS = {
  noria_parameters: Infinity,
  noria_abi: Infinity,
  noria_account: 5,
  noria_app: 5,
  noria_transactions: 5,
  noria_enclaves: 5,
  noria_inbox: 5,
  noria_source: 30,
  noria_machine: 5,
  noria_minerTerms: 5,
  noria_miners: 5,
  group_activity: 10,
  noria_events: 30,
  eth_getBlockReceipts: 30,
  debug_traceTransaction: 30,
};
const answers = new Map();

/** The requested thing does not exist. The message is for the user. */
export class NotFound extends Error {}

export function read(method, ...params) {
  const key = JSON.stringify([method, params]);
  if (!answers.has(key)) {
    const entry = { method, ticks: TICKS[method] ?? 1, answer: call(method, ...params) };
    entry.answer.catch((error) => (entry.ticks = error.code === NO_METHOD ? 30 : 1));
    answers.set(key, entry);
  }
  return answers.get(key).answer;
}

/** Like `read`, but null if this kind of node lacks the method. */
export function optional(method, ...params) {
  return read(method, ...params).catch((error) => (error.code === NO_METHOD ? null : Promise.reject(error)));
}

/** Like `read`, but throw `NotFound` with this message instead of returning null. */
export async function required(message, method, ...params) {
  return (await read(method, ...params)) ?? Promise.reject(new NotFound(message));
}

export function ageAnswers() {
  for (const [key, entry] of answers) if (--entry.ticks <= 0) answers.delete(key);
}

/** Discard the answers of one method, or all answers. */
export function forget(method) {
  for (const [key, entry] of answers) if (!method || entry.method === method) answers.delete(key);
}

/** A public node tells nobody that they are its owner. This only chooses pages, and grants no access. */
export const isOnThisMachine = () => ["localhost", "127.0.0.1", "[::1]"].includes(location.hostname);

/** Given `noria_server`, return whether the node is the visitor's. A laptop uses the node of a colleague. */
export const isOwnNode = (server) => (server.kind === "web" ? !server.borrowed : server.own || isOnThisMachine());

/** A group counts in core hours first, because its coins cost nothing. */
export const isGroup = async () => Boolean((await optional("noria_parameters"))?.isGroup);

export const latestBlock = () => read("eth_getBlockByNumber", "latest", false);
