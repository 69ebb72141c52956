// A group's work, and the chain's health, its prices and its latest blocks.

import { PRUNED, latestBlock, optional, read } from "../data.js";
import { count, countOf, hex, percent } from "../format.js";
import { groupWork } from "../group.js";
import { untrusted } from "../text.js";
import {
  addressLink,
  age,
  blockLink,
  copyable,
  facts,
  figures,
  fuel,
  hourlyPrice,
  jobLink,
  link,
  listing,
  note,
  notice,
  section,
  table,
} from "../widgets.js";
import { isSettled, programNames, verdict } from "../work.js";

const BLOCKS = 20;
/** Visitors paste the address into a shell, so it may hold no space, quote or operator. */
const NETWORK_FILE = /^https?:\/\/[\w.~%/:@+=,?[\]-]{1,300}#0x[0-9a-f]{64}$/;

export function overview() {
  const known = new Map();
  return {
    title: "Overview",
    followsHead: true,
    subject: latestBlock,
    parts: [groupWork, health, joining, (head) => blocks(head, known), refuted],
  };
}

async function finalHeight() {
  const chain = await optional("noria_overview");
  return chain?.finalHeight ?? Number((await read("eth_getBlockByNumber", "finalized", false)).number);
}

async function health(head) {
  const chain = await optional("noria_overview");
  const position = `block ${count(head.number)}, final up to ${count(await finalHeight())}`;
  if (!chain) {
    const child = await optional("noria_child");
    const problems = child
      ? [child.fault, child.paused, child.warning, !child.parentReachable && "The main chain does not answer."]
      : [];
    return state(position, problems.filter(Boolean));
  }
  const miners = chain.bondedMiners ?? chain.miners; // A miner without a bond has no duty to vote.
  const remarks = [
    ...(chain.unreachable ?? []).map((miner) => [
      "The node has no connection to miner ",
      addressLink(miner),
      ". It may be down.",
    ]),
    chain.activeMiners < miners && [
      "Some miners are jailed or have stopped voting. See ",
      link("network", "Network"),
      ".",
    ],
  ];
  const total = BigInt(chain.workWeight) + BigInt(chain.grantWeight);
  const jobs =
    chain.jobs > chain.jobsCounted ? `of the latest ${count(chain.jobsCounted)}` : `of ${count(chain.jobs)} so far`;
  return [
    state(
      `${position}, ${count(chain.activeMiners)} of ${countOf(miners, "miner")} active`,
      chain.problems,
      remarks.filter(Boolean),
      !chain.refuted.length,
    ),
    note(
      "Miners run people's jobs for NOR, the chain's coin, and each paid result earns them weight. The more weight a " +
        "miner has, the more blocks it makes and the more its votes count. A grant is weight that needs no work.",
    ),
    figures(
      ["Open jobs", count(chain.openJobs), jobs],
      ["Floor price", hourlyPrice(chain.floorPriceWei), "per core-hour; cheaper work earns less weight"],
      ["Weight by work", percent(chain.workWeight, total), "earned by computing"],
      ["Weight by grant", percent(chain.grantWeight, total), "keeps a new or idle chain running"],
      chain.refuted.length > 0 && [
        "Recently refuted",
        countOf(chain.refuted.length, "block"),
        "claimed false work, and were rejected",
      ],
    ),
  ];
}

/** The two commands with which a stranger joins a public network. The file's strings are never links. */
async function joining() {
  const join = (await optional("noria_overview"))?.join;
  if (!join || !NETWORK_FILE.test(join.network)) return null;
  const file = /[?[]/.test(join.network) ? `'${join.network}'` : join.network;
  return section(
    "Join this network",
    facts(
      ["Send jobs", copyable(`noria network use ${file}`)],
      ["Mine", copyable(`noria mine --network ${file}`)],
      Boolean(join.contact) && ["Ask for coins", untrusted(join.contact)],
    ),
    note("Install Noria first. The part after # identifies the chain: compare it with the one that the founders publish."),
  );
}

function state(position, problems, remarks = [], isCalm = true) {
  if (problems.length)
    return notice("warn", `The node needs attention: ${position}.`, [...problems.map(untrusted), ...remarks]);
  if (remarks.length || !isCalm)
    return notice(remarks.length ? "warn" : "", `The chain is running: ${position}.`, remarks);
  return notice("good", `All is well: ${position}.`);
}

/** Return the newest blocks. `known` keeps them by number, so only new and reorganised ones are requested. */
async function newestBlocks(head, known) {
  const top = Number(head.number);
  const numbers = Array.from({ length: Math.min(BLOCKS, top + 1) }, (_, index) => top - index);
  const unlessPruned = (error) => (error.code === PRUNED ? null : Promise.reject(error));
  const load = (method, name) => read(method, name, false).catch(unlessPruned);
  const missing = numbers.slice(1).filter((number) => !known.has(number));
  await Promise.all(
    missing.map(async (number) => known.set(number, { block: await load("eth_getBlockByNumber", hex(number)) })),
  );
  for (const number of known.keys()) if (!numbers.includes(number)) known.delete(number);
  const rows = [];
  for (const number of numbers) {
    const hash = rows.at(-1)?.block.parentHash ?? head.hash;
    if (known.get(number)?.block?.hash !== hash) {
      known.set(number, { block: number === top ? head : await load("eth_getBlockByHash", hash) });
    }
    if (!known.get(number).block) break;
    rows.push(known.get(number));
  }
  return rows;
}

async function blocks(head, known) {
  const [rows, program, final] = await Promise.all([newestBlocks(head, known), programNames(), finalHeight()]);
  const unsettled = rows.filter(({ work }) => !isSettled(work?.state));
  await Promise.all(unsettled.map(async (row) => (row.work = await optional("noria_getCertificate", row.block.hash))));
  const hasWork = rows.some(({ work }) => work);
  const unit = ({ certificate, batch }) => {
    if (certificate) return [program(certificate.program), ", ", fuel(certificate.receipt.fuel), " fuel"];
    if (batch?.job === "0") return link("apps", "hosting");
    return batch ? jobLink(batch.job) : "the miner's grant";
  };
  const legend = note(
    hasWork &&
      "A block is earned by a unit (one piece of a job), by hosting or by a grant. Nodes run a sample of the units " +
        "again, and refute a block with a false result. Fuel counts a unit's instructions. ",
    "A final block can no longer be undone.",
  );
  const layout = {
    key: ({ block }) => block.hash,
    columns: [
      ["Block", ({ block }) => blockLink(block.number)],
      ["Age", ({ block }) => age(block.timestamp)],
      hasWork && ["Miner", ({ work }) => work && addressLink(work.proposer)],
      hasWork && ["Earned by", ({ work }) => unit(work ?? {})],
      hasWork && [
        "Check",
        ({ work }) => work && (work.state === "empty" ? "nothing to check" : verdict(work.state).badge),
      ],
      ["Transactions", ({ block }) => count(block.transactions.length), "number"],
      ["Final", ({ block }) => (Number(block.number) <= final ? "yes" : "not yet")],
    ],
  };
  return section("Latest blocks", legend, table("Latest blocks", rows, layout));
}

async function refuted() {
  const found = (await optional("noria_overview"))?.refuted ?? [];
  return (
    found.length > 0 &&
    listing(
      "Refuted blocks",
      found,
      {
        key: (block) => block.root,
        columns: [
          ["Block", (block) => link(`block/${block.root}`, count(block.height))],
          ["Slot", (block) => count(block.slot)],
          ["Miner", (block) => addressLink(block.proposer)],
          ["Check", () => verdict("refuted").badge],
        ],
      },
      note("These blocks claimed work with a false result. Honest miners do not build on them."),
    )
  );
}
