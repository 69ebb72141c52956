// The user's own jobs, from the journal that `noria web` reads: why they wait and what they cost.

import { NotFound, read, required } from "../data.js";
import { element } from "../dom.js";
import { count, countOf, duration, rounded } from "../format.js";
import { steadyJobs } from "../paging.js";
import { untrusted } from "../text.js";
import { timeline } from "../timeline.js";
import {
  addressLink,
  age,
  amount,
  badge,
  copyable,
  coreHours,
  facts,
  figures,
  hourlyPrice,
  jobLink,
  link,
  listing,
  notice,
  section,
  table,
  time,
} from "../widgets.js";
import { calls, failures } from "./calls.js";
import { payments, refund } from "./jobs.js";

const TONES = {
  running: "good",
  lingering: "good",
  detached: "good",
  submitted: "good",
  ready: "good",
  waiting: "warn",
  left: "warn",
  silent: "warn",
  unreachable: "warn",
  failed: "bad",
  banned: "bad",
};
const PROTECTION = { attested: badge("confidential"), simulated: badge("simulated: nothing is secret here", "warn") };
const tier = (job) => (job.native ? badge("native: not verified", "warn") : PROTECTION[job.confidential]);
const state = (found) => badge(found.state === "deleted" ? "network deleted" : found.state, TONES[found.state]);
const shown = (job) => ({ ...job, ...job.shown });
const unitsDone = ({ done, units }) => `${count(done)} of ${count(units)}`;
const pathOf = (job) => (job.is_latest ? `mine/${job.job}` : `mine/entry/${job.id}`);
const hasHours = (job) => job.core_hours !== null && !job.script; // Only a group's jobs have them.
const created = (job) => Date.parse(job.created) / 1000;
const isOver = (job) => ["closed", "failed", "deleted", "lingering", "adopted"].includes(job.state);
const failedCount = (job) =>
  job.done_but_failed ? badge(count(job.done_but_failed), "bad") : (job.done_but_failed ?? "unknown");

// A script's job has one unit, the script itself, of which the journal has no news.
const ofUnits = (part) => async (job) => !job.script && part(job);

const paid = async (job) => job.chain && payments(await read("noria_job", job.job));

const fromJournal = (load) => async () => {
  if ((await read("noria_server")).kind === "web") return load();
  throw new NotFound("A node does not know your jobs. Run “noria web” on the machine that started them.");
};

export function myJobs() {
  return { title: "My jobs", subject: fromJournal(steadyJobs("jobs_list", (job) => job.id)), parts: [list()] };
}

/** A number means the latest job that has it, as in the commands. Others go by their entry in the journal. */
export function myJob(isEntry, number) {
  const find = (method, key) => required("Your journal has no such job.", method, Number(key));
  let id = isEntry && number;
  const subject = fromJournal(async () => find("jobs_show", (id ??= (await find("jobs_find", number)).id)));
  const { part, close } = calls();
  return {
    title: isEntry ? "My job" : `My job ${number}`,
    subject,
    parts: [reasons, progress, failures, part, latestLines, timeline, checks, ofUnits(miners), paid, details],
    close,
  };
}

function list() {
  let chain = null; // The list must not wait for a node, so it marks other chains' jobs when it knows the answer.
  return (page) => {
    read("noria_parameters").then(
      (found) => (chain = found.genesisRoot),
      () => {},
    );
    return jobTable(page, (job) => chain !== null && job.genesis_root !== chain && job.state !== "deleted");
  };
}

function jobTable(page, isElsewhere) {
  return section(
    "Jobs from this machine",
    page.offer,
    table("Jobs from this machine", page.jobs, {
      key: (job) => job.id,
      empty: ["You have no jobs yet. Start one: ", copyable("noria job run SCRIPT --map FILE")],
      columns: [
        ["Job", (job) => link(pathOf(job), job.job === null ? "not opened" : `job ${job.job}`)],
        ["Title", (job) => untrusted(job.title), "prose"],
        [
          "State",
          (job) => [state(job.script ?? shown(job)), " ", tier(job), isElsewhere(job) && badge("on another chain")],
        ],
        ["Units done", (job) => (job.script ? "a script" : unitsDone(shown(job))), "number"],
        ["Failed", failedCount, "number"],
        page.jobs.some(hasHours) && ["Core hours", (job) => hasHours(job) && rounded(job.core_hours, 3), "number"],
        ["Spent", (job) => amount(job.spent_wei), "number"],
        ["Budget", (job) => amount(job.budget_wei), "number"],
        ["Started", (job) => age(created(job)), "number"],
      ],
    }),
    page.buttons,
  );
}

function reasons(job) {
  const found = job.explanation; // A separate call would see a later state than the figures below.
  const messages = found.reasons.map((reason) => untrusted(reason.message));
  if (job.done_but_failed) messages.push(`${countOf(job.done_but_failed, "unit")} ended with an error.`);
  if (job.failed) messages.push(`${countOf(job.failed, "unit")} got no result.`);
  if (job.state === "running" && BigInt(job.expected_wei ?? 0) > BigInt(job.budget_wei)) {
    messages.push("The expected cost exceeds the budget, so the job may stop early.");
  }
  const tone = (job.script ?? job).state === "failed" ? "bad" : messages.length ? "warn" : "good";
  return notice(tone, untrusted(found.shown_summary ?? found.summary), messages);
}

async function progress(job) {
  if (job.script) {
    return figures(
      ["Runs on", untrusted(job.script.host_name), "which can take the purse and falsify results"],
      ["Purse", amount(job.script.purse_wei), [amount(job.script.returned_wei), " have returned"]],
      ["Own core", amount(job.spent_wei), ["of at most ", amount(job.budget_wei), ", charged at its end"]],
    );
  }
  const { done, units: total, retried } = shown(job);
  const remarks = [
    job.calls > total && `with ${count(job.calls_done)} of ${count(job.calls)} calls`,
    job.done_but_failed && `${count(job.done_but_failed)} of them failed`,
    job.failed && `${count(job.failed)} without a result`,
    job.stopped && `${count(job.stopped)} stopped`,
    retried && `${countOf(retried, "attempt")} repeated`,
    job.seconds_left && `about ${duration(job.seconds_left)} left`,
  ].filter(Boolean);
  const bar = element("progress", { max: total || 1, value: done, "aria-label": "Units done" });
  return figures(
    ["Units done", unitsDone(shown(job)), [bar, remarks.join(", ")]],
    hasHours(job) && ["Core hours", rounded(job.core_hours, 3), "of the units that are done"],
    ["Spent", amount(job.spent_wei), ["of a budget of ", amount(job.budget_wei)]],
    !isOver(job) &&
      job.state !== "closing" && [
        "Expected cost",
        job.expected_wei === null ? "unknown" : amount(job.expected_wei),
        "if all units run",
      ],
    job.chain
      ? [
          "Locked",
          amount(job.chain.locked_wei),
          [job.chain.state !== "ended" && "not yet owed to miners; ", await refund(job.chain)],
        ]
      : ["Locked", "unknown", untrusted(job.chain_problem)],
  );
}

async function latestLines(job) {
  const { lines } = await read("jobs_lines", job.id);
  const rows = lines.map(({ label, text }) =>
    element("div", {}, element("span", { class: "quiet" }, "[", untrusted(label), "] "), untrusted(text)),
  );
  return rows.length > 0 && section("Latest lines, not verified", element("pre", {}, ...rows));
}

function checks(job) {
  const stories = job.disputes.map(({ state, story, advice }) => {
    const [finding, ...rest] = [...story, ...(job.is_latest ? advice : [])].map((line) => untrusted(line));
    return notice(["convicted", "acquitted"].includes(state) ? "good" : "warn", finding, rest);
  });
  const audits = job.audits.length > 0 && facts(["Checks", job.audits.join("; ")]);
  return (audits || stories.length > 0) && section("Audits and disputes", audits, ...stories);
}

function miners(job) {
  const machine = ({ miner, shown_name: name }) =>
    name === miner ? addressLink(miner) : link(`address/${miner}`, untrusted(name));
  return listing("Miners", job.places ?? [], {
    empty: "No miner has been assigned.",
    columns: [
      ["Miner", machine],
      ["State", (place) => [state(place), " ", untrusted(place.reason || place.note)], "prose"],
      hasHours(job) && ["Core hours", (place) => coreHours(place.fuel), "number"],
      ["Price per core-hour", (place) => hourlyPrice(place.price_wei), "number"],
      ["Units", (place) => count(place.units), "number"],
      ["Charged", (place) => amount(place.earned_wei), "number"],
      job.chain && ["Committed", (place) => amount(job.chain.places[place.k]?.committed_wei ?? 0), "number"],
    ],
  });
}

function details(job) {
  const hasCommands = job.is_latest;
  return section(
    "Details",
    facts(
      ["Title", untrusted(job.title)],
      ["Started", time(created(job))],
      job.chain && ["On the chain", jobLink(job.job)],
      ["Results", job.results ? untrusted(job.results) : "no file recorded"],
      hasCommands && ["Check the receipts", copyable(`noria job receipts ${job.job}`)],
      hasCommands && !job.confidential && ["Follow the log", copyable(`noria job logs ${job.job} --follow`)],
      hasCommands && !isOver(job) && ["Cancel and refund", copyable(`noria job cancel ${job.job}`)],
    ),
  );
}
