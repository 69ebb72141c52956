// An account, and its roles as a requester and a miner.

import { optional, read } from "../data.js";
import { inWords } from "../events.js";
import { bytes, count, decimal } from "../format.js";
import { untrusted } from "../text.js";
import { blockLink, copyable, facts, link, listing, note, section } from "../widgets.js";
import { enclaveFacts } from "./enclaves.js";
import { minerFacts } from "./network.js";

export function address(owner) {
  return { title: "Address", subject: () => owner, parts: [account, roles] };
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
    note("There is no list of transfers, because the node keeps no index by address."),
  );
}

async function roles(owner) {
  const found = await optional("noria_account", owner);
  if (!found) return null;
  const columns = [
    ["Block", (event) => blockLink(event.block)],
    ["Event", inWords, "prose"],
  ];
  const history = (title, events) =>
    listing(title, events, { key: (event) => `${event.block} ${event.logIndex}`, columns });
  return [
    found.contract && note("This is the system contract ", untrusted(found.contract), "."),
    found.feed && note("This is ", link(`feed/${owner}`, "a feed of the oracle"), "."),
    found.miner && section("Miner", minerFacts(found.miner)),
    found.enclave && section("Enclave", await enclaveFacts(found.enclave)),
    history("Opened jobs", found.opened),
    history("Assignments", found.assigned),
    note(`These lists show the latest 50 entries since block ${count(found.fromBlock)}.`),
  ];
}
