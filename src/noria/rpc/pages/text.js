// Text that other people wrote: titles, logs, metadata, reasons and names.

import { element } from "./dom.js";
import { countOf, printable } from "./format.js";

const SHOWN_CHARACTERS = 300;

/** Show the start of a text, isolated from its surroundings, and the rest on demand. */
export function untrusted(text) {
  const rest = [...printable(text ?? "")];
  const start = element("bdi", {}, rest.splice(0, SHOWN_CHARACTERS).join(""));
  if (!rest.length) return start;
  const summary = element("summary", {}, countOf(rest.length, "more character"));
  return [start, element("details", {}, summary, element("bdi", {}, rest.join("")))];
}
