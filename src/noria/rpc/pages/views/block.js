// A block: the work that earned it, its votes, transactions and events.

import { NotFound, optional, read } from "../data.js";
import { inWords } from "../events.js";
import { count, countOf, short } from "../format.js";
import { Pager } from "../paging.js";
import { findBlock } from "../search.js";
import {
  addressLink,
  amount,
  badge,
  code,
  copyable,
  facts,
  fuel,
  jobLink,
  link,
  listing,
  note,
  notice,
  section,
  time,
} from "../widgets.js";
import { programNames, verdict } from "../work.js";
import { feeOf, outcome, transactionLink } from "./transaction.js";

export function block(name) {
  return {
    title: `Block ${name.length < 66 ? count(name) : short(name)}`,
    subject: () => findBlock(name).catch((error) => recallRefuted(name, error)),
    parts: [work, header, transactions(new Pager()), events(new Pager())],
  };
}

async function recallRefuted(root, error) {
  const found = (await optional("noria_overview"))?.refuted.find((each) => each.root === root);
  if (!found) throw error;
  throw new NotFound(
    `The node refuted the certificate of ${found.proposer} in slot ${count(found.slot)}, and has since removed the block.`,
  );
}

const isCanonical = async ({ number, hash }) => (await read("eth_getBlockByNumber", number, false))?.hash === hash;

async function work(payload) {
  const [found, program] = await Promise.all([optional("noria_getCertificate", payload.hash), programNames()]);
  if (!found) return null;
  const check = verdict(found.state);
  const reasons = [[check.badge, " ", check.meaning]];
  const { batch } = found;
  if (!found.certificate) {
    const proposer = addressLink(found.proposer);
    if (!batch) return notice("", ["Proposed by ", proposer, "."], reasons);
    if (batch.job === "0") return notice("", ["Earned by hosting applications, by ", proposer, "."], reasons);
    return [
      notice("", ["Earned by work in ", jobLink(batch.job), ", by ", proposer, "."], reasons),
      section("Work certificate", facts(["Assignment", count(batch.k)], ["Batch", copyable(batch.root)])),
    ];
  }
  const { receipt, ...unit } = found.certificate;
  const sentence = [
    found.state === "refuted" ? "Falsely claimed for running " : "Earned by running ",
    program(unit.program),
    " for ",
    fuel(receipt.fuel),
    " fuel, ",
    receipt.job === "0" ? "before genesis" : ["in ", jobLink(receipt.job)],
    ", by ",
    addressLink(found.proposer),
    ".",
  ];
  return [
    notice(check.tone, sentence, reasons),
    section(
      "Work certificate",
      facts(
        ["Receipt", `number ${count(receipt.index)} of assignment ${receipt.k}, with the status “${receipt.status}”`],
        ["Fuel", `${count(receipt.fuel)} of at most ${count(unit.fuelLimit)}`],
        batch && ["Batch", copyable(batch.root)],
        ["Unit", copyable(receipt.unit)],
        ["Program", code(unit.program)],
        ["Input", code(unit.input)],
        ["Output", code(receipt.output)],
        (await isCanonical(payload)) && [
          "Run it again",
          [
            copyable(`noria chain verify --block ${Number(payload.number)}`),
            note("On the node's machine. --dir selects its folder."),
          ],
        ],
      ),
    ),
  ];
}

async function header(payload) {
  const [envelope, canonical] = await Promise.all([optional("noria_getBlock", payload.hash), isCanonical(payload)]);
  const votes = envelope?.votes.map(({ source, target }) => `epoch ${count(source.epoch)} to ${count(target.epoch)}`);
  return section(
    "Details",
    facts(
      ["Height", [count(payload.number), !canonical && [" ", badge("not on the chain", "warn")]]],
      ["Time", time(payload.timestamp)],
      envelope && ["Final", envelope.final ? "yes" : "no"],
      envelope && ["Slot", `${count(envelope.slot)}, in epoch ${count(envelope.epoch)}`],
      ["Hash", copyable(payload.hash)],
      envelope && ["Root", copyable(envelope.root)],
      Number(payload.number) > 0 && ["Parent", link(`block/${payload.parentHash}`, code(payload.parentHash))],
      [
        "Gas",
        [`${count(payload.gasUsed)} of ${count(payload.gasLimit)}, at a base fee of `, amount(payload.baseFeePerGas)],
      ],
      envelope && ["Votes", votes.join("; ") || "none"],
      envelope && ["Evidence", envelope.evidence ? countOf(envelope.evidence, "offence") : "none"],
    ),
  );
}

const transactions = (pager) => async (payload) => {
  const [receipts, buttons] = pager.slice(
    payload.transactions.length ? await read("eth_getBlockReceipts", payload.hash) : [],
  );
  return listing(
    "Transactions",
    receipts,
    {
      columns: [
        ["Hash", (receipt) => transactionLink(receipt.transactionHash)],
        ["From", (receipt) => addressLink(receipt.from)],
        ["To", (receipt) => (receipt.to ? addressLink(receipt.to) : "a new contract")],
        ["Outcome", outcome],
        ["Fee", feeOf, "number"],
      ],
    },
    buttons,
  );
};

const events = (pager) => async (payload) => {
  if (!payload.transactions.length) return null;
  const [found, buttons] = pager.slice((await optional("noria_events", payload.hash)) ?? []);
  const columns = [
    ["Event", inWords, "prose"],
    ["Transaction", (event) => transactionLink(event.transaction)],
  ];
  return found.length > 0 && listing("Events", found, { columns }, buttons);
};
