// Text that other people wrote: titles, logs, metadata, reasons and names.

import { element } from "./dom.js";
import { countOf, printable } from "./format.js";

const SHOWN_CHARACTERS = 300;

export const bytesOf = (digits) => Uint8Array.from(digits.match(/../g) ?? [], (byte) => parseInt(byte, 16));

/** Show hexadecimal data as text if all of it is printable. */
export function dataOf(data) {
  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytesOf(data.slice(2)));
  return printable(text).includes("\ufffd") ? element("code", {}, untrusted(data)) : ["“", untrusted(text), "”"];
}

/** Show the start of a text, isolated from its surroundings, and the rest on demand. */
export function untrusted(text) {
  const rest = [...printable(text ?? "")];
  const start = element("bdi", {}, rest.splice(0, SHOWN_CHARACTERS).join(""));
  if (!rest.length) return start;
  const summary = element("summary", {}, countOf(rest.length, "more character"));
  return [start, element("details", {}, summary, element("bdi", {}, rest.join("")))];
}
