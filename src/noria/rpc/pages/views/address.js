// An account, its transactions, and its roles as a requester and a miner.

import { optional, read } from "../data.js";
import { inWords } from "../events.js";
import { bytes, count, decimal } from "../format.js";
import { Pager } from "../paging.js";
import { untrusted } from "../text.js";
import { addressLink, age, amount, blockLink, copyable, facts, link, listing, note, section } from "../widgets.js";
import { enclaveFacts } from "./enclaves.js";
import { minerFacts } from "./network.js";
import { abiForm, outcome, transactionLink } from "./transaction.js";

export function address(owner) {
  return { title: "Address", subject: () => owner, parts: [account, transactions(new Pager()), roles, abiForm()] };
}

async function account(owner) {
  const methods = ["eth_getBalance", "eth_getTransactionCount", "eth_getCode"];
  const [balance, nonce, code] = await Promise.all(methods.map((method) => read(method, owner, "latest")));
  return section(
    "Account",
    facts(
      ["Address", copyable(owner)],
      ["Balance", `${decimal(balance, 18)} NOR`],
      ["Nonce", count(nonce)],
      ["Code", code === "0x" ? "none" : [`${bytes(code.length / 2 - 1)}: `, untrusted(code)]],
    ),
  );
}

const transactions = (pager) => async (owner) => {
  const found = await read("noria_transactions", owner, pager.cursor);
  const party = (other) => (other.toLowerCase() === owner.toLowerCase() ? "this address" : addressLink(other));
  const range = [
    found.fromBlock <= found.toBlock &&
      `This page covers blocks ${count(found.fromBlock)} to ${count(found.toBlock)}. `,
    found.next !== null && "The next page searches further back. ",
    found.firstBlock > 1 && `The node has no blocks before ${count(found.firstBlock)}. `,
    "Tokens, block rewards and money that contracts send are not listed.",
  ];
  return listing(
    "Transactions",
    found.transactions,
    {
      key: (sent) => sent.hash,
      empty: "None in these blocks.",
      columns: [
        ["Hash", (sent) => transactionLink(sent.hash)],
        ["Block", (sent) => blockLink(sent.block)],
        ["Age", (sent) => age(sent.time)],
        ["From", (sent) => party(sent.from)],
        ["To", (sent) => (sent.to ? party(sent.to) : "a new contract")],
        ["Outcome", (sent) => outcome({ status: sent.succeeded })],
        ["Value", (sent) => amount(sent.valueWei), "number"],
      ],
    },
    note(range),
    pager.buttons(found.next),
  );
};

async function roles(owner) {
  const found = await optional("noria_account", owner);
  const contract = (await optional("noria_abi", owner.toLowerCase()))?.contract;
  const system = contract && note("This is the system contract ", untrusted(contract), ".");
  if (!found) return system;
  const columns = [
    ["Block", (event) => blockLink(event.block)],
    ["Event", inWords, "prose"],
  ];
  const history = (title, events) =>
    listing(title, events, { key: (event) => `${event.block} ${event.logIndex}`, columns });
  return [
    system,
    found.feed && note("This is ", link(`feed/${owner}`, "a feed of the oracle"), "."),
    found.miner && section("Miner", minerFacts(found.miner)),
    found.enclave && section("Enclave", await enclaveFacts(found.enclave)),
    history("Opened jobs", found.opened),
    history("Assignments", found.assigned),
    note(`These lists show the latest 50 entries since block ${count(found.fromBlock)}.`),
  ];
}
