// A transaction: its outcome, fee and events.

import { optional, read, required } from "../data.js";
import { element } from "../dom.js";
import { inWords, rawLog } from "../events.js";
import { count, decimal, short } from "../format.js";
import { redraw } from "../page.js";
import { Pager } from "../paging.js";
import { untrusted } from "../text.js";
import {
  actions,
  amount,
  badge,
  blockLink,
  button,
  code,
  copyable,
  facts,
  link,
  listing,
  section,
} from "../widgets.js";

export const outcome = (receipt) => (Number(receipt.status) ? badge("succeeded", "good") : badge("failed", "bad"));
export const feeOf = (receipt) => amount(BigInt(receipt.gasUsed) * BigInt(receipt.effectiveGasPrice));

export function transaction(hash) {
  const unknown =
    "This node does not know this transaction. It may not have arrived yet, or be older than the node's history.";
  return {
    title: `Transaction ${short(hash)}`,
    subject: () =>
      Promise.all([required(unknown, "eth_getTransactionByHash", hash), read("eth_getTransactionReceipt", hash)]),
    parts: [details, failure(), events(new Pager())],
  };
}

function details([sent, receipt]) {
  const account = (address) => link(`address/${address}`, code(address));
  return section(
    "Details",
    facts(
      ["Outcome", receipt ? outcome(receipt) : badge("waiting for a block", "warn")],
      receipt && ["Block", blockLink(receipt.blockNumber)],
      ["From", account(sent.from)],
      sent.to && ["To", account(sent.to)],
      receipt?.contractAddress && ["New contract", account(receipt.contractAddress)],
      ["Value", `${decimal(sent.value, 18)} NOR`],
      receipt && ["Fee", feeOf(receipt)],
      receipt && ["Gas", `${count(receipt.gasUsed)} of ${count(sent.gas)}`],
      ["Nonce", count(sent.nonce)],
      ["Hash", copyable(sent.hash)],
      sent.input !== "0x" && ["Input", element("pre", {}, untrusted(sent.input))],
    ),
  );
}

/** The node must execute the transaction again to find the reason, so the user has to ask for it. */
function failure() {
  let isWanted = false;
  function toggle() {
    isWanted = !isWanted;
    redraw();
  }
  return async ([sent, receipt]) => {
    if (!receipt || Number(receipt.status)) return null;
    const trace =
      isWanted &&
      (await read("debug_traceTransaction", sent.hash, { tracer: "callTracer", tracerConfig: { onlyTopCall: true } }));
    return section(
      "Why it failed",
      actions(button(trace ? "Hide the reason" : "Find the reason", toggle)),
      trace && element("pre", {}, untrusted(trace.revertReason ?? `${trace.error} ${trace.output ?? ""}`)),
    );
  };
}

const events =
  (pager) =>
  async ([sent, receipt]) => {
    if (!receipt?.logs.length) return null;
    const decoded = (await optional("noria_transactionEvents", sent.hash)) ?? [];
    function describe(log) {
      const event = decoded.find((each) => each.logIndex === Number(log.logIndex));
      return event ? inWords(event) : rawLog(log);
    }
    const [logs, buttons] = pager.slice(receipt.logs);
    return listing("Events", logs, { columns: [["Event", describe, "prose"]] }, buttons);
  };
