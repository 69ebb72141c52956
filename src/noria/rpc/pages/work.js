// The work behind a block, and the node's verdict on it.

import { optional } from "./data.js";
import { short } from "./format.js";
import { badge, code } from "./widgets.js";

const CHECKING = ["being checked", "", "The node is running the unit again."];
const VERDICTS = {
  right: ["right", "good", "The node ran the unit again and got the same result."],
  refuted: ["refuted", "bad", "The node ran the unit on two engines. Both contradict the miner's claim."],
  empty: ["by grant", "", "The draw fell on the miner's grant, so no payment earned this block."],
  paid: ["paid work", "", "This is paid work that nodes cannot repeat. The payment on the chain is its evidence."],
  "not drawn": ["not sampled", "", "Each node checks only a sample. The node left the unit to others."],
  waiting: CHECKING,
  checking: CHECKING,
  doubted: ["doubted", "warn", "The node got another result, and is asking a second engine."],
  undecided: ["undecided", "warn", "The node could not reach a verdict."],
};

export function verdict(state) {
  const [name, tone, meaning] = VERDICTS[state] ?? [state, "", ""];
  return { badge: badge(name, tone), tone, meaning };
}

export const isSettled = (state) => ["right", "refuted", "empty", "paid", "not drawn"].includes(state);

/** Return a function that shows a program by its name, if the chain pins it. */
export async function programNames() {
  const programs = Object.entries((await optional("noria_parameters"))?.programs ?? {});
  return (id) => code(programs.find(([, each]) => each === id)?.[0] ?? short(id));
}
