// Everybody's jobs, as far as the chain knows them.

import { isGroup, read } from "../data.js";
import { count, duration, sum } from "../format.js";
import { steadyJobs } from "../paging.js";
import { findJob } from "../search.js";
import {
  addressLink,
  amount,
  badge,
  blockLink,
  coreHours,
  facts,
  figures,
  hourlyPrice,
  jobLink,
  listing,
  note,
  notice,
  section,
  table,
} from "../widgets.js";
import { programNames } from "../work.js";
import { transactionLink } from "./transaction.js";

export function jobs() {
  return { title: "Jobs", subject: steadyJobs("noria_jobs", (each) => each.job), parts: [list] };
}

export function job(number) {
  return { title: `Job ${number}`, subject: () => findJob(number), parts: [money, assignments, payments, terms] };
}

/** The chain records what an assignment has cost, and its price for each unit of fuel. */
const fuelOf = (found, places = found.places) =>
  sum(places, (place) => BigInt(place.committed_wei) / (BigInt(place.price_wei) + BigInt(found.royalty_wei) || 1n));

async function list(page) {
  return section(
    "Jobs on the chain",
    page.offer,
    table("Jobs on the chain", page.jobs, {
      key: (each) => each.job,
      empty: "Nobody has opened a job yet.",
      columns: [
        ["Job", (each) => jobLink(each.job)],
        ["State", (each) => badge(each.state, each.state === "assigned" ? "good" : "")],
        ["Requester", (each) => addressLink(each.requester)],
        ["Opened in block", (each) => blockLink(each.opened_block), "number"],
        ["Miners", (each) => count(each.places.length), "number"],
        ["Results", (each) => count(sum(each.places, (place) => place.receipts)), "number"],
        (await isGroup()) && ["Core hours", (each) => coreHours(fuelOf(each)), "number"],
        ["Committed", (each) => amount(each.committed_wei), "number"],
        ["Locked", (each) => amount(each.locked_wei), "number"],
      ],
    }),
    page.buttons,
  );
}

/** Say when the locked money of a job returns. */
export async function refund(found) {
  if (found.state === "ended") return "the rest was refunded";
  if (found.refund_block === null) return "refundable after the job closes";
  const blocks = found.refund_block - found.head_block;
  if (blocks <= 0) return "refundable now";
  const when = `at block ${count(found.refund_block)}${found.state === "open" ? ", unless miners are drawn" : ""}`;
  const { parameters } = await read("noria_parameters").catch(() => ({}));
  if (!parameters) return `refundable ${when}`;
  const seconds = (blocks * parameters.slot_seconds * parameters.win_denominator) / parameters.win_numerator;
  return `refundable in about ${duration(seconds)}, ${when}`;
}

const STATES = {
  open: "This job waits for its miners to be drawn.",
  assigned: "This job has miners, and its requester can send them units.",
  closing: "This job is closing. Its miners have a limited time to commit their last results.",
  ended: "This job has ended.",
};

async function money(found) {
  const known = (wei) => (wei === null ? "unknown" : amount(wei));
  const isRefundDue = found.state === "closing" && found.head_block >= found.refund_block;
  return [
    notice("", isRefundDue ? "This job takes no more results, and waits for its refund." : STATES[found.state]),
    figures(
      (await isGroup()) && ["Core hours", coreHours(fuelOf(found)), "in results on the chain"],
      ["Budget", known(found.budget_wei)],
      ["Committed", amount(found.committed_wei), "for results on the chain"],
      ["Paid", known(found.paid_wei)],
      found.state === "ended"
        ? ["Refunded", known(found.refund_wei)]
        : ["Locked", amount(found.locked_wei), await refund(found)],
    ),
  ];
}

async function assignments(found) {
  return listing("Miners", found.places, {
    columns: [
      ["Miner", (place) => addressLink(place.miner)],
      (await isGroup()) && ["Core hours", (place) => coreHours(fuelOf(found, [place])), "number"],
      ["Price per core-hour", (place) => hourlyPrice(place.price_wei), "number"],
      ["Results", (place) => count(place.receipts), "number"],
      ["Committed", (place) => amount(place.committed_wei), "number"],
      ["Cap", (place) => amount(place.cap_wei), "number"],
    ],
  });
}

export function payments({ payments: rows, places }) {
  return listing("Latest payments", rows ?? [], {
    empty: "The node no longer has this job's payments.",
    columns: [
      ["Payment", ({ kind, k }) => (kind === "batch" ? ["results of ", addressLink(places[k].miner)] : kind)],
      ["Amount", (each) => amount(each.amount_wei), "number"],
      ["Transaction", (each) => transactionLink(each.transaction)],
      ["Block", (each) => blockLink(each.block), "number"],
    ],
  });
}

async function terms(found) {
  return section(
    "Terms",
    facts(
      ["Requester", addressLink(found.requester)],
      found.program && ["Program", (await programNames())(found.program)],
      ["Opened in block", blockLink(found.opened_block)],
      ["Highest price", [hourlyPrice(found.max_price_wei), " per core-hour"]],
      ["Miners", `${count(found.miners)}, ${found.directed ? "chosen by the requester" : "drawn by the chain"}`],
      ["Royalty", [hourlyPrice(found.royalty_wei), " per core-hour, on top of the miners' prices"]],
      ["Replicas", count(found.replicas)],
      ["Public", found.public ? "yes" : "no"],
    ),
    note("Units, logs and reasons for waiting stay on the requester's machine, where “noria web” shows them."),
  );
}
