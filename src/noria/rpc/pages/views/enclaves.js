// The enclaves that miners have registered for confidential jobs.

import { read } from "../data.js";
import { short } from "../format.js";
import { Pager } from "../paging.js";
import { untrusted } from "../text.js";
import { addressLink, badge, code, copyable, facts, hourlyPrice, listing, notice, time } from "../widgets.js";

const SIMULATED = notice("warn", "This chain accepts simulated enclaves: nothing is secret here.");

function state(enclave) {
  if (enclave.expired) return badge("expired", "warn");
  return enclave.bonded ? badge("registered", "good") : badge("no bond", "warn");
}

const TERMS = [
  ["Registration", state],
  ["Kind", (enclave) => enclave.kind.toUpperCase()],
  ["Security status", (enclave) => untrusted(enclave.status)],
  ["Valid until", (enclave) => time(enclave.until)],
];

export async function enclaveFacts(enclave) {
  return [
    (await read("noria_parameters")).simulatedEnclaves && SIMULATED,
    facts(
      ...TERMS.map(([name, draw]) => [name, draw(enclave)]),
      ["Enclave code", copyable(enclave.code)],
      ["Platform", copyable(enclave.platform)],
      ["Signer", copyable(enclave.signer)],
    ),
  ];
}

export function enclaves() {
  const pager = new Pager();
  const list = (page) => [
    page.simulated && SIMULATED,
    listing(
      "Registered enclaves",
      page.enclaves,
      {
        key: (enclave) => enclave.miner,
        empty: "No enclaves were found.",
        columns: [
          ["Miner", (enclave) => addressLink(enclave.miner)],
          ...TERMS,
          ["Code", (enclave) => code(short(enclave.code))],
          ["Price per core-hour", (enclave) => hourlyPrice(enclave.askPriceWei), "number"],
        ],
      },
      pager.buttons(page.next),
    ),
  ];
  return { title: "Enclaves", subject: () => read("noria_enclaves", pager.cursor), parts: [list] };
}
