// The node's own miner: what it earns, what it runs, and its machine.

import { announce } from "../announce.js";
import { barChart } from "../chart.js";
import { NotFound, isGroup, isOnThisMachine, optional, read } from "../data.js";
import { bytes, count, countOf, nor, sum } from "../format.js";
import { untrusted } from "../text.js";
import {
  amount,
  badge,
  copyable,
  coreHours,
  facts,
  figures,
  fuel,
  jobLink,
  listing,
  note,
  notice,
  section,
  table,
} from "../widgets.js";
import { MISSED_VOTES_WARNING, minerFacts } from "./network.js";

const AVERAGED_DAYS = 7;
const LOW_DISK_DAYS = 14;

export function miner() {
  return { title: "My miner", subject: ownMiner, parts: [headline(), earnings, jobs, duties, machine] };
}

async function ownMiner() {
  const [status, host] = await Promise.all([read("noria_status"), optional("noria_machine")]);
  if ((await read("noria_server")).borrowed) {
    throw new NotFound("These pages come from somebody else's node, so they cannot show a miner of yours.");
  }
  if (!status.miner) throw new NotFound("The node does not mine. “noria mine” starts a miner.");
  if (!host && (!isOnThisMachine() || (await isGroup()))) {
    throw new NotFound("The node shows this page only to its own user, unless “rpc_own = true” is set.");
  }
  return { status, host };
}

/** A node that has just started knows no standing yet. */
const isActive = (status) => (status.miner.standing?.state ?? "active") === "active";
const describe = ({ summary, nextStep }) => (nextStep ? `${summary}: ${nextStep}` : summary);
const asSentence = (text) => `${text[0].toUpperCase()}${text.slice(1)}. `;

const hosting = (day) => BigInt(day.hostingWei ?? 0);
const income = (day) =>
  BigInt(day.earnedWei) - BigInt(day.lostWei) + BigInt(day.rewardWei) + hosting(day) - BigInt(day.gasWei);

function headline() {
  let votes = null; // What there is to say about missed votes: nothing, "missing" or "recovered".
  return async ({ status, host }) => {
    const [market, earned, terms] = await Promise.all([
      read("noria_market"),
      optional("noria_earningsByDay"),
      read("noria_minerTerms", status.miner.address),
    ]);
    const { standing } = status.miner;
    const line = standing && describe(standing);
    const mustVote = terms && BigInt(terms.bondWei) > 0n && !terms.jailed;
    const isMissing = terms?.missedVotes >= MISSED_VOTES_WARNING;
    const now = !mustVote ? null : isMissing ? "missing" : votes && "recovered";
    const news =
      now === "missing"
        ? `The miner has missed ${terms.missedVotes} votes in a row. Check its clock and its peers.`
        : now && "The miner votes again.";
    if (now && now !== votes) announce(news);
    votes = now;
    const problems = [
      votes === "missing" && news,
      (host?.diskDays ?? Infinity) < LOW_DISK_DAYS &&
        `The disk will be full in about ${countOf(Math.ceil(host.diskDays), "day")}.`,
      market?.problem,
      ...status.problems.filter((problem) => problem !== line),
    ].filter(Boolean);
    const work = market
      ? [
          `${countOf(market.running, "unit")} running, ${count(market.queued)} waiting. `,
          earned && (await isGroup()) && [coreHours(earned.days.at(-1).fuel), " core hours and "],
          earned && [amount(income(earned.days.at(-1))), " today."],
        ]
      : isActive(status) && "It proposes and votes, but takes no jobs.";
    return notice(
      standing?.fault ? "bad" : problems.length ? "warn" : isActive(status) ? "good" : "",
      [line && untrusted(asSentence(line)), work, votes === "recovered" && ` ${news}`],
      problems.map(untrusted),
    );
  };
}

/** A public node gives no earnings by day, but its totals are public. */
async function totals() {
  const found = (await read("noria_earnings", 20))?.totals;
  return (
    found && [
      figures(
        ["Paid for jobs", amount(found.paidWei), "before fees, and without block rewards"],
        ["Spent on gas", amount(found.gasWei)],
      ),
      note("A public node shows neither its earnings by day nor its machine."),
    ]
  );
}

async function earnings({ status, host }) {
  if (!host) return totals();
  const found = await read("noria_earningsByDay");
  if (!found) return null;
  const { days } = found;
  const today = days.at(-1);
  const worked = days.slice(days.findIndex((day) => day.units || day.blocks || income(day)));
  // Today and the first day are incomplete, and would lower the average.
  const whole = worked.slice(1, -1).slice(-AVERAGED_DAYS);
  const average = whole.length ? sum(whole, income) / BigInt(whole.length) : null;
  const money = (heading, field) => [heading, (day) => amount(day[field]), "number"];
  const numbers = table("Earnings by day", [...worked].reverse(), {
    key: (day) => day.day,
    columns: [
      ["Day", (day) => day.day],
      (await isGroup()) && ["Core hours", (day) => coreHours(day.fuel), "number"],
      ["Income", (day) => amount(income(day)), "number"],
      money("Jobs", "earnedWei"),
      money("Never paid", "lostWei"),
      money("Rewards", "rewardWei"),
      ...(days.some(hosting) ? [money("Hosting", "hostingWei")] : []),
      money("Gas", "gasWei"),
      money("Paid for jobs", "paidWei"),
      ["Units", (day) => count(day.units), "number"],
      ["Fuel", (day) => fuel(day.fuel), "number"],
      ["Blocks", (day) => count(day.blocks), "number"],
    ],
  });
  const points = days.map((day) => ({
    label: day.day,
    value: Math.max(0, Number(income(day))),
    text: nor(income(day)),
  }));
  return [
    figures(
      (await isGroup()) && ["Core hours today", coreHours(today.fuel)],
      ["Today", amount(income(today)), `${countOf(today.units, "unit")}, ${countOf(today.blocks, "block")}`],
      ["Still to be paid", amount(found.unpaidWei), "until payments are final"],
      [`Last ${days.length} days`, amount(sum(days, income))],
      average === null
        ? ["Daily average", "not yet", "needs one whole day"]
        : ["Daily average", amount(average), [amount(30n * average), " in 30 days at this rate"]],
    ),
    section(
      "Earnings by day",
      note(
        "Your share of the jobs' prices, plus the rewards of final blocks, minus gas and work that was never paid.",
        days.some(hosting) && " Income includes hosting, before the gas for collecting it.",
        status.oracle && " The oracle's fees are not included.",
      ),
      barChart("Earnings by day", points, numbers),
    ),
  ];
}

async function jobs({ status }) {
  const [market, earned] = await Promise.all([read("noria_market"), read("noria_earnings", 20)]);
  if (!market) return null;
  const key = (each) => `${each.job} ${each.k}`;
  const rows = new Map(earned.jobs.map((each) => [key(each), each]));
  for (const active of market.jobs) rows.set(key(active), { state: "active", ...rows.get(key(active)), ...active });
  return listing("Latest jobs", [...rows.values()], {
    key,
    empty: isActive(status)
      ? "The node has recorded no job yet. Compare its price with the others on the Network page."
      : "The node has recorded no job.",
    columns: [
      ["Job", (each) => jobLink(each.job)],
      ["State", (each) => badge(each.state)],
      ["Running", (each) => count(each.running ?? 0), "number"],
      ["Waiting", (each) => count(each.queued ?? 0), "number"],
      ["Done", (each) => count(each.receipts), "number"],
      ["Price before fees", (each) => amount(each.earnedWei), "number"],
      ["Of which paid", (each) => amount(each.paidWei), "number"],
    ],
  });
}

async function duties({ status: { miner: own, enclave } }) {
  const terms = await read("noria_minerTerms", own.address);
  const isKnown = own.standing && own.standing.state !== "syncing";
  const balance = isKnown && ["Balance", amount(own.standing.balanceWei)];
  if (!terms) return section("Account", facts(balance, ["Address", copyable(own.address)]));
  return section(
    "Blocks and votes",
    minerFacts(
      terms,
      ["Since the node started", `${countOf(own.blocks, "block")}, ${countOf(own.votes, "vote")}`],
      own.slotsLost > 0 && ["Lost slots", count(own.slotsLost), own.lastReason && untrusted(own.lastReason)],
      enclave && [
        "Enclave",
        `${enclave.ready ? "ready" : "not ready"}${enclave.simulated ? "; simulated: nothing is secret here" : ""}`,
      ],
      balance,
      ["Address", copyable(terms.address)],
    ),
  );
}

function machine({ host }) {
  if (!host) return null;
  return section(
    "Machine",
    facts(
      ["Cores", count(host.cores)],
      host.load !== null && ["Load", host.load.toFixed(1)],
      host.memoryFreeBytes !== null && ["Memory", `${bytes(host.memoryFreeBytes)} free of ${bytes(host.memoryBytes)}`],
      ["Disk", `${bytes(host.diskFreeBytes)} free of ${bytes(host.diskBytes)}`],
      [
        "The chain's data",
        [bytes(host.storeBytes), host.growthBytesPerDay > 0 && `, growing by ${bytes(host.growthBytesPerDay)} a day`],
      ],
      host.nativeLimitBytes > 0 && ["Native calls' data", `${bytes(host.nativeBytes)} of at most ${bytes(host.nativeLimitBytes)}`],
      [
        "The disk lasts",
        host.diskDays === null ? "no growth measured yet" : `about ${countOf(Math.ceil(host.diskDays), "day")}`,
      ],
      host.celsius !== null && ["Temperature", `${Math.round(host.celsius)} °C`],
      host.battery && ["Battery", `${host.battery.percent}%${host.battery.charging ? ", on mains power" : ""}`],
    ),
  );
}
