// A transaction: its outcome, time, finality, call and events.

import { addAbi, addedAbi, decode, removeAbi } from "../abi.js";
import { optional, read, required } from "../data.js";
import { element } from "../dom.js";
import { inWords, rawLog, valueOf } from "../events.js";
import { count, decimal, short } from "../format.js";
import { redraw } from "../page.js";
import { Pager } from "../paging.js";
import { untrusted } from "../text.js";
import {
  actions,
  addressLink,
  age,
  amount,
  badge,
  blockLink,
  button,
  code,
  copyable,
  facts,
  link,
  listing,
  note,
  notice,
  section,
  time,
} from "../widgets.js";

export const outcome = (receipt) => (Number(receipt.status) ? badge("succeeded", "good") : badge("failed", "bad"));
export const transactionLink = (hash) => link(`tx/${hash}`, code(short(hash)));
export const feeOf = (receipt) => amount(BigInt(receipt.gasUsed) * BigInt(receipt.effectiveGasPrice));

export function transaction(hash) {
  const unknown =
    "The node does not know this transaction. It may not have arrived yet, or be older than the node's history.";
  return {
    title: `Transaction ${short(hash)}`,
    subject: () =>
      Promise.all([required(unknown, "eth_getTransactionByHash", hash), read("eth_getTransactionReceipt", hash)]),
    parts: [failure, details, called, events(new Pager())],
  };
}

/** The node executes the transaction again to find the reason. */
async function failure([sent, receipt]) {
  if (!receipt || Number(receipt.status)) return null;
  const options = { tracer: "callTracer", tracerConfig: { onlyTopCall: true } };
  const trace = await read("debug_traceTransaction", sent.hash, options).catch((error) => ({ problem: error.message }));
  if (trace.problem) return notice("bad", ["It failed, and the node cannot say why: ", untrusted(trace.problem)]);
  const custom = sent.to && trace.output && (await decode(sent.to, "error", trace.output));
  const reason = custom ? inWords(custom) : untrusted(trace.revertReason ?? `${trace.error} ${trace.output ?? ""}`);
  return notice("bad", ["It failed: ", reason]);
}

async function finality({ blockNumber }) {
  const [final, safe, { kind }] = await Promise.all([
    read("eth_getBlockByNumber", "finalized", false),
    read("eth_getBlockByNumber", "safe", false),
    read("noria_server"),
  ]);
  const includes = (block) => Number(block?.number) >= Number(blockNumber);
  if (kind === "dev") return "a development chain can undo any block";
  if (includes(final)) return [badge("final", "good"), " It can no longer be undone."];
  const ofChild = includes(safe) ? "It is committed, but can be challenged." : "It rests on the operator's word.";
  const ofMain = `The chain is final up to block ${count(final?.number ?? 0)}.`;
  return [badge("not final yet", "warn"), " ", kind === "child" ? ofChild : ofMain];
}

async function details([sent, receipt]) {
  const account = (address) => link(`address/${address}`, code(address));
  const name = sent.to && (await optional("noria_abi", sent.to.toLowerCase()))?.contract;
  const [block, final] = receipt
    ? await Promise.all([read("eth_getBlockByHash", receipt.blockHash, false), finality(receipt)])
    : [];
  return section(
    "Details",
    facts(
      ["Outcome", receipt ? outcome(receipt) : badge("waiting for a block", "warn")],
      block && ["Time", [time(block.timestamp), ", ", age(block.timestamp)]],
      receipt && ["Block", blockLink(receipt.blockNumber)],
      receipt && ["Finality", final],
      ["From", account(sent.from)],
      sent.to && ["To", [account(sent.to), name && ` (${name})`]],
      receipt?.contractAddress && ["New contract", account(receipt.contractAddress)],
      ["Value", `${decimal(sent.value, 18)} NOR`],
      receipt && ["Fee", feeOf(receipt)],
      receipt && ["Gas", `${count(receipt.gasUsed)} of ${count(sent.gas)}`],
      ["Nonce", count(sent.nonce)],
      ["Hash", copyable(sent.hash)],
    ),
  );
}

const addHint = (address) => ["To decode it, add an ABI on the page of ", addressLink(address), "."];

async function called([sent]) {
  if (sent.input === "0x") return null;
  const found = sent.to && (await decode(sent.to, "function", sent.input));
  const raw = element("pre", {}, untrusted(sent.input));
  if (!found) return section("Input", raw, sent.to && note(addHint(sent.to)));
  return section(
    "Call",
    facts(
      ["Function", [untrusted(found.name), " of ", found.contract ?? addressLink(sent.to)]],
      ...found.values.map((each, index) => [`${index + 1}. ${each.name ?? ""}`, valueOf(each, found.contract)]),
    ),
    element("details", {}, element("summary", {}, "Raw input"), raw),
  );
}

const events =
  (pager) =>
  async ([, receipt]) => {
    if (!receipt?.logs.length) return null;
    const [logs, buttons] = pager.slice(receipt.logs);
    const decoded = await Promise.all(logs.map((log) => decode(log.address, "event", log.data, log.topics)));
    const rows = logs.map((log, index) => ({ log, event: decoded[index] }));
    const columns = [
      ["Contract", ({ log, event }) => event?.contract ?? addressLink(log.address)],
      ["Event", ({ log, event }) => (event ? inWords(event) : [rawLog(log), note(addHint(log.address))]), "prose"],
    ];
    const caution = "Any contract can emit any event, so check its address. Tokens count in their smallest unit.";
    return listing(
      "Events",
      rows,
      { columns },
      buttons,
      decoded.some((each) => each && !each.contract) && note(caution),
    );
  };

/** Return the part of a contract's page that adds or removes its ABI. */
export function abiForm() {
  let problem = null;
  return async (address) => {
    const [bytecode, known] = await Promise.all([
      read("eth_getCode", address, "latest"),
      optional("noria_abi", address.toLowerCase()),
    ]);
    if (bytecode === "0x" || known?.contract) return null;
    async function change({ currentTarget }) {
      const input = currentTarget.closest("section").querySelector("textarea");
      problem = null;
      if (!input) removeAbi(address);
      else await addAbi(address, input.value).catch((error) => (problem = error.message));
      redraw();
    }
    const { length } = addedAbi(address);
    return section(
      "ABI",
      note(
        length
          ? `This browser decodes the contract's calls, events and errors with your ABI of ${count(length)} entries.`
          : "To decode this contract's calls, events and errors, paste its ABI or artifact. Only this browser keeps it.",
      ),
      !length && element("textarea", { "aria-label": "ABI in JSON", rows: 3, spellcheck: "false" }),
      problem && notice("warn", ["This ABI was not added: ", untrusted(problem)]),
      actions(button(length ? "Remove the ABI" : "Add the ABI", change)),
    );
  };
}
