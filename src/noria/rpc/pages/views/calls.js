// The calls of one of the user's jobs, with their failures, logs and outputs.

import { read } from "../data.js";
import { element } from "../dom.js";
import { count, duration } from "../format.js";
import { redraw } from "../page.js";
import { Pager } from "../paging.js";
import { untrusted } from "../text.js";
import { addressLink, badge, copyable, facts, joined, listing, note, section, table } from "../widgets.js";

/** Never SVG or HTML, which can contain scripts. */
const IMAGE_TYPES = ["image/png", "image/jpeg", "image/webp"];
const TONES = { running: "warn", failed: "bad", done: "good" };
const isUnfinished = (state) => state === "running" || state === "queued";
const elapsed = (seconds) => (seconds < 10 ? `${seconds.toFixed(2)} s` : duration(seconds));
const memory = (size) => `${count(Math.ceil(size / 2 ** 20))} MiB`;
const machine = (name) => (/^0x[\da-f]{40}$/i.test(name) ? addressLink(name) : untrusted(name));

export function failures({ summary }) {
  const rows = summary?.failures ?? [];
  const columns = [
    ["Units", (failure) => count(failure.units), "number"],
    ["Failure", ({ kind, message }) => untrusted(message ? `${kind}: ${message}` : kind), "prose"],
    rows.some(({ place }) => place) && ["Raised in", ({ place }) => place && untrusted(place), "prose"],
    ["First input", (failure) => untrusted(failure.label), "prose"],
  ];
  return rows.length > 0 && listing("Failures", rows, { columns });
}

/** Return the part that lists a job's calls, and a function that frees the image. */
export function calls() {
  let [pager, number, page, opened] = [new Pager(), null, null, null];

  function close() {
    if (opened?.image) URL.revokeObjectURL(opened.image);
    opened = null;
  }

  function toggle(key) {
    const wasOpen = opened?.key === key;
    close();
    if (!wasOpen) opened = { key };
    redraw();
  }

  function find({ currentTarget }) {
    [pager, number] = [new Pager(), /\d{1,15}/.exec(currentTarget.value.replaceAll(",", ""))?.[0] ?? null];
    redraw();
  }

  async function load(job) {
    const place = `${pager.cursor} ${number}`;
    if (page?.place !== place) close();
    // The rows keep their order while one is open. A job without a process no longer changes.
    const mayChange = job.process !== null || page?.process !== null || job.script;
    if (page?.place !== place || (mayChange && !opened)) {
      page = { ...(await read("jobs_calls", job.id, pager.cursor, number)), place, process: job.process };
    }
    const shown = opened;
    const call = shown && (await read("jobs_call", job.id, shown.key));
    if (!call) return;
    page.calls = page.calls.map((each) => (each.key === shown.key ? call : each));
    const output = call.unit && !shown.output && (await read("jobs_output", job.id, `0x${call.unit}`));
    if (output && shown === opened) Object.assign(shown, { output, image: imageUrl(output) });
  }

  async function part(job) {
    await load(job);
    const isOpen = (call) => opened?.key === call.key;
    const opener = (call) =>
      element(
        "button",
        { type: "button", "aria-expanded": String(isOpen(call)), action: () => toggle(call.key) },
        call.name,
      );
    const totals = Object.entries(page.counts).map(([state, total]) => `${count(total)} ${state}`);
    return section(
      "Calls",
      note(
        totals.length > 0 && `${totals.join(", ")}. Open a call to see its log, or to cancel it.`,
        job.confidential && " A confidential job records no inputs or logs.",
      ),
      totals.length > 0 &&
        element("label", { class: "actions" }, "Find a line or item", element("input", { type: "search", edit: find })),
      table("Calls", page.calls, {
        key: (call) => call.key,
        empty: number === null ? "No calls yet." : `No call has the number ${number}.`,
        below: (call) => isOpen(call) && "log" in call && details(job, call, opened),
        columns: [
          ["Call", opener],
          ["State", (call) => badge(call.state, TONES[call.state])],
          ["Machine", (call) => joined(call.machines.map(machine))],
          ["Time", (call) => call.seconds !== null && elapsed(call.seconds), "number"],
          ["Memory", (call) => call.peak_memory_bytes > 0 && memory(call.peak_memory_bytes), "number"],
          ["Exit status", (call) => call.ending && untrusted(call.ending), "prose"],
          ["Input", (call) => call.input && untrusted(call.input), "prose"],
        ],
      }),
      pager.buttons(page.next),
    );
  }

  return { part, close };
}

function imageUrl(output) {
  if (!IMAGE_TYPES.includes(output.type)) return null;
  const text = atob(output.base64);
  const data = new Uint8Array(text.length);
  for (let index = 0; index < text.length; index++) data[index] = text.charCodeAt(index);
  return URL.createObjectURL(new Blob([data], { type: output.type }));
}

function details(job, call, { output, image }) {
  const noun = call.name.split(" ")[0].replace(/s$/, "");
  const canCancel = job.is_latest && isUnfinished(call.state);
  return facts(
    canCancel && ["Cancel this call", copyable(`noria job cancel ${job.job} --${noun} ${call.key}`)],
    ["Log", call.log ? element("div", { class: "log", tabindex: 0 }, element("pre", {}, call.log)) : "empty"],
    call.cpu_seconds !== null && ["CPU time", elapsed(call.cpu_seconds)],
    call.unit && ["Unit", copyable(`0x${call.unit}`)],
    output && ["File", untrusted(output.path)],
    output && ["Preview", image ? element("img", { src: image, alt: "The call's output" }) : untrusted(output.problem)],
  );
}
