// A group's machines, who runs what on them, and why calls wait.

import { isGroup, read } from "./data.js";
import { element } from "./dom.js";
import { count, countOf, duration, short } from "./format.js";
import { untrusted } from "./text.js";
import { badge, code, jobLink, joined, link, listing, note, section, time } from "./widgets.js";

const gibibytes = (size) => Number((size / 2 ** 30).toFixed(2));
const quiet = (...content) => element("div", { class: "quiet" }, content);
const machineLink = (machine) => link(`address/${machine.miner}`, untrusted(machine.shown_name));

function state({ jobs, rest, problem }) {
  if (jobs === null) return [badge("unknown", "warn"), " ", untrusted(problem)];
  if (rest) return [badge("resting", "warn"), " ", untrusted(rest)];
  return jobs.some((job) => job.running.count) ? badge("working", "good") : badge("idle");
}

function cores({ jobs, cores: total }) {
  return jobs !== null && `${count(jobs.reduce((sum, job) => sum + job.running.cores, 0))} of ${count(total)}`;
}

function memory({ native, memory_bytes: total, used_memory_bytes: used }) {
  if (native === null) return "unknown";
  return native ? `${gibibytes(used)} of ${gibibytes(total)} GiB` : "takes no native calls";
}

function machineTable(machines) {
  return listing("Machines", machines, {
    key: (machine) => machine.miner,
    columns: [
      ["Machine", machineLink],
      ["State", state, "prose"],
      ["Cores in use", cores, "number"],
      ["Memory in use", memory, "number"],
      machines.some((machine) => machine.gpus) && [
        "GPUs in use",
        (machine) => machine.gpus > 0 && `${count(machine.used_gpus)} of ${count(machine.gpus)}`,
        "number",
      ],
      machines.some((machine) => machine.labels?.length) && [
        "Labels",
        (machine) => joined((machine.labels ?? []).map(untrusted)),
        "prose",
      ],
    ],
  });
}

function tally(job, stage) {
  const { count: units, cores: taken, seconds } = job[stage];
  if (!units) return "";
  if (job.script) return ["a submitted script", quiet("no core")];
  const text = `${countOf(units, job.native ? "call" : "unit")}, ${countOf(taken, "core")}`;
  return [text, quiet(`oldest ${duration(seconds)}`)];
}

function wait({ count: calls, text, latest_start: latest, may_be_overtaken: mayBeOvertaken, why_unknown: why }) {
  const unknown = why ? `unknown, because ${why}` : "unknown";
  const condition = mayBeOvertaken ? ", unless new work comes first" : "";
  const start = latest === null ? unknown : [time(latest), `, in ${duration(latest - Date.now() / 1000)}`, condition];
  return element("div", {}, `${count(calls)} `, untrusted(text), quiet("latest start: ", start));
}

function workTable(machines) {
  const rows = machines.flatMap((machine) => (machine.jobs ?? []).map((job) => ({ machine, job })));
  // An issuer chooses the names, so the address shows whether two of them mean one person.
  const person = ({ name, account }) => [untrusted(name), quiet(link(`address/${account}`, code(short(account))))];
  const layout = {
    empty: "No machine reports any work.",
    columns: [
      ["Machine", ({ machine }) => machineLink(machine)],
      ["Person", ({ job }) => person(job)],
      ["Job", ({ job }) => jobLink(job.job)],
      ["Running", ({ job }) => tally(job, "running")],
      ["Waiting", ({ job }) => tally(job, "waiting")],
      ["Why they wait", ({ job }) => job.waits.map(wait), "prose"],
    ],
  };
  const remark = note("Further calls may wait in their scripts. ", link("mine", "My jobs"), " shows why yours do.");
  return listing("Who runs what", rows, layout, remark);
}

/** The first part of a page in a group. Any other network has none. */
export async function groupWork() {
  if (!(await isGroup())) return null;
  if ((await read("noria_server")).kind !== "web") {
    const advice = "Only members see this. Run “noria web” on your own machine, and open this page there.";
    return section("Who runs what", note(advice));
  }
  const machines = await read("group_activity");
  return machines && [machineTable(machines), workTable(machines)];
}
