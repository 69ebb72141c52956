// The building blocks of the views. A tone is "good", "warn", "bad" or "".

import { announce } from "./announce.js";
import { read } from "./data.js";
import { element } from "./dom.js";
import { count, duration, localTime, magnitude, nor, printable, rounded, short } from "./format.js";

/** The same assumption as in `noria price`: a core burns 10¹⁰ fuel per second. */
const FUEL_PER_CORE_HOUR = 3_600n * 10n ** 10n;

export const code = (text) => element("code", {}, text);
export const note = (...content) => element("p", { class: "quiet" }, content);
export const badge = (text, tone = "") => element("span", { class: `badge ${tone}` }, text);
export const button = (text, action) => element("button", { type: "button", action }, text);
export const actions = (...content) => element("div", { class: "actions" }, content);
export const section = (title, ...content) => element("section", { key: title }, element("h2", {}, title), content);

export const link = (path, ...content) => element("a", { href: `#/${path}` }, content);
export const blockLink = (number) => link(`block/${Number(number)}`, count(number));
export const jobLink = (number) => link(`job/${number}`, `job ${number}`);
export const isPortal = (address) => address.toLowerCase() === "0x4e6f726961000000000000000000000000000010";
export const addressLink = (address) =>
  link(`address/${address}`, isPortal(address) ? "Portal" : code(short(address.toLowerCase())));
export const chainName = (number) => (Number(number) ? `child ${number}` : "the main chain");
/** The id of a request on the main chain is its number in the oracle. */
export const letterLink = (id) => link(`letter/${id}`, BigInt(id) >> 128n ? code(short(id)) : `request ${BigInt(id)}`);
export const joined = (items) => items.map((item, index) => [index > 0 && ", ", item]);

const exact = (title, text) => element("span", { title }, text);
export const amount = (wei) => exact(`${count(wei)} wei`, nor(wei));
export const fuel = (value) => exact(count(value), magnitude(value));
export const coreHours = (value) =>
  exact(`${count(value)} fuel`, rounded(Number(value) / Number(FUEL_PER_CORE_HOUR), 3));
export const hourlyPrice = (wei) => exact(`${count(wei)} wei per fuel`, nor(BigInt(wei) * FUEL_PER_CORE_HOUR));

export function time(seconds, text) {
  const date = new Date(1000 * Number(seconds));
  if (Number.isNaN(date.getTime())) return `second ${count(seconds)}`;
  return element("time", { datetime: date.toISOString(), title: date.toISOString() }, text ?? localTime(date));
}

export const age = (seconds) => time(seconds, `${duration(Date.now() / 1000 - Number(seconds))} ago`);

/** A value or command in full, with a button that copies it. */
export function copyable(text) {
  async function action({ currentTarget }) {
    getSelection().selectAllChildren(currentTarget.previousElementSibling);
    try {
      await navigator.clipboard.writeText(printable(text));
      announce("Copied.");
    } catch {
      // Browsers offer that interface only to localhost and HTTPS.
      announce(document.execCommand("copy") ? "Copied." : "Selected. Copy it with the keyboard.");
    }
  }
  const label = `Copy ${printable(text)}`;
  return [code(text), " ", element("button", { type: "button", "aria-label": label, action }, "Copy")];
}

/** Name the displayed chain's node in a command, or it would act on the user's default network. */
export async function command(text) {
  const { kind, node } = await read("noria_server");
  const url = new URL(kind === "web" ? node : location.origin + location.pathname);
  return copyable(`${text} --node '${url.href.replaceAll("'", "%27")}'`);
}

/** A page's answer in one sentence, with its reasons. */
export function notice(tone, sentence, reasons = []) {
  const list =
    reasons.length > 0 &&
    element(
      "ul",
      {},
      reasons.map((reason) => element("li", {}, reason)),
    );
  return element("div", { class: `notice ${tone}` }, element("p", {}, sentence), list);
}

function definitions(kind, rows) {
  const entry = ([name, value, remark]) =>
    element(
      "div",
      { key: name },
      element("dt", {}, name),
      element("dd", { class: "value" }, value),
      remark && element("dd", { class: "quiet" }, remark),
    );
  return element("dl", { class: kind }, rows.filter(Boolean).map(entry));
}

/** Headline numbers, each as [name, value, remark]. Falsy rows are left out. */
export const figures = (...rows) => definitions("figures", rows);
/** Details, each as [name, value]. Falsy rows are left out. */
export const facts = (...rows) => definitions("facts", rows);

/**
 * A table whose columns are [heading, item => content, "number" | "prose"].
 * `key` identifies an item's row, and `below` may return content for a wide row under it.
 */
export function table(caption, items, { key = (_, index) => index, empty = "None.", below, columns }) {
  if (!items.length) return note(empty);
  const shown = columns.filter(Boolean);
  const headings = shown.map(([heading, , kind]) => element("th", { scope: "col", class: kind }, heading));
  function rows(item, index) {
    const cells = shown.map(([name, draw, kind]) => element("td", { class: kind, "data-name": name }, draw(item)));
    const more = below?.(item);
    return [
      element("tr", { key: key(item, index) }, cells),
      more &&
        element(
          "tr",
          { key: `below ${key(item, index)}` },
          element("td", { class: "prose", colspan: cells.length }, more),
        ),
    ];
  }
  // A table that is too wide scrolls, which a keyboard can do only if it takes the focus.
  return element(
    "div",
    { class: "scroll", key: caption, tabindex: 0, role: "group", "aria-label": caption },
    element(
      "table",
      {},
      element("caption", { class: "unseen" }, caption),
      element("thead", {}, element("tr", {}, headings)),
      element("tbody", {}, items.map(rows)),
    ),
  );
}

/** A section with one table. */
export const listing = (title, items, layout, ...footer) => section(title, table(title, items, layout), footer);
