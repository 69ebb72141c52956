// The units of one of the user's jobs, with their receipts, logs and outputs.

import { read } from "../data.js";
import { element } from "../dom.js";
import { count, short } from "../format.js";
import { redraw } from "../page.js";
import { Pager, focusTable } from "../paging.js";
import { untrusted } from "../text.js";
import {
  actions,
  addressLink,
  amount,
  badge,
  button,
  code,
  copyable,
  facts,
  fuel,
  note,
  section,
  table,
} from "../widgets.js";

/** Never SVG or HTML, which can contain scripts. */
const IMAGE_TYPES = ["image/png", "image/jpeg", "image/webp"];

/** Return the part that lists a job's units, and a function that frees its image. */
export function units() {
  const pager = new Pager();
  let page = null; // It stays as it is until the user asks, because failed units would push the rows down.
  let opened = null;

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

  function refresh(event) {
    page.isOutdated = true;
    focusTable(event);
    redraw();
  }

  async function open(job, unit) {
    const [log, output] = await Promise.all([
      read("jobs_log", job.id, unit.key),
      read("jobs_output", job.id, unit.key),
    ]);
    if (unit === opened) opened = { ...unit, isLoaded: true, log, problem: output?.problem, image: imageUrl(output) };
  }

  async function part(job) {
    const { cursor } = pager;
    if (!page?.units.length || page.isOutdated || page.cursor !== cursor) {
      page = { ...(await read("jobs_units", job.id, false, cursor)), cursor, done: job.done };
    }
    if (opened && !opened.isLoaded) await open(job, opened);
    const isOpen = (unit) => opened?.key === unit.key;
    const opener = (unit) =>
      element(
        "button",
        { type: "button", "aria-expanded": String(isOpen(unit)), action: () => toggle(unit.key) },
        code(short(unit.unit)),
      );
    return section(
      "Units",
      note("One row for each replica, failed ones first. Open a unit for its log and receipt."),
      actions(job.done !== page.done && button("Show new results", refresh)),
      table("Units", page.units, {
        key: (unit) => unit.key,
        empty: "No results yet.",
        below: (unit) => isOpen(unit) && opened.isLoaded && details(job, unit, opened),
        columns: [
          ["Unit", opener],
          ["Status", (unit) => badge(unit.status.replaceAll("_", " "), unit.status === "ok" ? "good" : "bad")],
          ["Miner", (unit) => addressLink(unit.miner)],
          ["Fuel", (unit) => fuel(unit.fuel), "number"],
          ["Time", (unit) => `${count(unit.milliseconds)} ms`, "number"],
          ["Price", (unit) => amount(unit.price_wei), "number"],
        ],
      }),
      pager.buttons(page.next),
    );
  }

  return { part, close };
}

function imageUrl(output) {
  if (!IMAGE_TYPES.includes(output?.type)) return null;
  const text = atob(output.base64);
  const data = new Uint8Array(text.length);
  for (let index = 0; index < text.length; index++) data[index] = text.charCodeAt(index);
  return URL.createObjectURL(new Blob([data], { type: output.type }));
}

function details(job, unit, { log, image, problem }) {
  return facts(
    ["Log", log ? element("pre", {}, untrusted(log)) : job.confidential ? "not stored for confidential jobs" : "empty"],
    ["Receipt", `number ${count(unit.index)} of assignment ${unit.k}`],
    ["Unit", copyable(unit.unit)],
    ["Output", code(unit.output_id)],
    unit.output && ["File", untrusted(unit.output)],
    (image || problem) && [
      "Preview",
      image ? element("img", { src: image, alt: "The unit's output" }) : untrusted(problem),
    ],
  );
}
