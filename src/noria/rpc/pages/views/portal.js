// Portal's requests, messages and token transfers: where each is, and why it waits.

import { optional, read, required } from "../data.js";
import { element } from "../dom.js";
import { count, short } from "../format.js";
import { dataOf, untrusted } from "../text.js";
import {
  addressLink,
  age,
  amount,
  badge,
  chainName,
  code,
  command,
  copyable,
  facts,
  letterLink,
  link,
  listing,
  note,
  notice,
  section,
  time,
} from "../widgets.js";
import { transactionLink } from "./transaction.js";

const WORRYING = /^(no_|callback_failed|too_much_state)/;
const KINDS = { request: "Request", message: "Message", tokens: "Token transfer", letter: "Letter" };

export function letters() {
  return { title: "Requests and letters", parts: [list, ownInbox] };
}

export function letter(id) {
  const unknown =
    "The node finds no request or letter with this id in its recent blocks. One from a child appears on the main " +
    "chain only when a message relayer has carried it there. “noria oracle request” searches further " +
    "back, and on children.";
  return {
    title: `Request or letter ${BigInt(id) >> 128n ? short(id) : count(id)}`,
    subject: () => required(unknown, "noria_letter", id),
    parts: [state, steps, details],
  };
}

async function list() {
  const found = await read("noria_letters");
  return listing(
    "Latest on this chain",
    found.letters,
    {
      key: (each) => each.id,
      empty: "No contract has called Portal in these blocks.",
      columns: [
        ["Id", (each) => letterLink(each.id)],
        ["Latest step", (each) => untrusted(each.what), "prose"],
        ["Transaction", (each) => transactionLink(each.transaction)],
        ["Block", (each) => count(each.block), "number"],
      ],
    },
    note(`This list covers the blocks since ${count(found.fromBlock)}. The search finds an id.`),
  );
}

async function ownInbox() {
  return (await read("noria_server")).kind === "child" && inbox(await read("noria_child"));
}

/** The newest entries of a child's inbox. */
export async function inbox({ child }) {
  const content = (entry) =>
    entry.id ? letterLink(entry.id) : entry.to ? [amount(entry.valueWei), " for ", addressLink(entry.to)] : null;
  const entries = await optional("noria_inbox", child);
  if (!entries) return null;
  return listing("Latest in the inbox", entries, {
    key: (entry) => entry.index,
    empty: "No recent entries.",
    columns: [
      ["Entry", (entry) => count(entry.index)],
      ["Kind", (entry) => entry.kind],
      ["Content", content],
      ["Queued", (entry) => age(entry.time)],
      ["State", (entry) => (entry.committed ? badge("in a batch", "good") : badge("in no batch yet"))],
    ],
  });
}

async function state(found) {
  const tone = found.done ? (found.error === null ? "good" : "warn") : WORRYING.test(found.stage) || !found.covered ? "warn" : "";
  return notice(
    tone,
    [`${KINDS[found.kind]}: `, untrusted(found.reason), "."],
    [
      found.cause && ["A trial shows: ", untrusted(found.cause), "."],
      found.until && ["The wait ends at about ", time(found.until), "."],
      found.expires && ["Any account can expire it from ", time(found.expires), "."],
      found.command && ["Next: ", found.here === 0 ? await command(found.command) : copyable(found.command)],
    ].filter(Boolean),
  );
}

function steps(found) {
  const transaction = (step) =>
    step.chain === found.here ? transactionLink(step.transaction) : code(short(step.transaction));
  return listing("Steps", found.steps, {
    columns: [
      ["Step", (step) => untrusted(step.what), "prose"],
      ["Chain", (step) => chainName(step.chain)],
      ["Block", (step) => count(step.block), "number"],
      ["Transaction", transaction],
    ],
  });
}

function details(found) {
  const party = (chain, who) => [chain === found.here ? addressLink(who) : code(who), " on ", chainName(chain)];
  const row = (name, value, draw) => value !== null && [name, draw(value)];
  return section(
    "Details",
    facts(
      ["Id", copyable(found.id)],
      row("From", found.sender, (who) => party(found.from, who)),
      row("To", found.recipient, (who) => party(found.to, who)),
      row("Source", found.source, (name) => link(`source/${name}`, code(short(name)))),
      row("Input", found.input, dataOf),
      row("Message", found.data, dataOf),
      row("Token on the main chain", found.token, (token) => party(0, token)),
      row("Token's name", found.tokenName, untrusted),
      row("Amount", found.amount, (units) => `${count(units)} of the token's smallest unit`),
      row("Gas of the callback", found.gas, count),
      row("Budget", found.budgetWei, amount),
      row("Number in the oracle", found.hubId, count),
      row("Result", found.result, untrusted),
      row("Answer", found.answer, dataOf),
      row("Error", found.error, dataOf),
      row("Cost", found.costWei, amount),
      row("Refund", found.refundWei, amount),
    ),
    found.tokenName !== null && note("Any token can have any name. Only its address identifies it."),
  );
}

/** A published source: its pages, or its computation. */
export function source(name) {
  return {
    title: "Source",
    subject: () => required("This chain has no valid source with this name.", "noria_source", name),
    parts: [
      (found) =>
        section(
          "Terms",
          facts(
            ["Title", untrusted(found.title)],
            ["Name", copyable(name)],
            ["Kind", found.runtime ? ["computation: ", untrusted(found.runtime)] : "pages of websites"],
            found.pages.length > 0 && ["Pages", found.pages.map((url) => element("p", {}, untrusted(url)))],
            found.returns && ["Returns", untrusted(found.returns)],
            found.program && ["Program", copyable(found.program)],
            found.fuel !== "0" && ["Fuel limit", count(found.fuel)],
            ["Author's fee", amount(found.feeWei)],
          ),
          note("Anybody can publish a source with any title. Only its name identifies it."),
        ),
      (found) => found.code && section("Code", element("pre", {}, untrusted(found.code))),
    ],
  };
}
