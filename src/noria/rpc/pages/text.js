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

/** Show a text's first words, isolated from their surroundings, and the rest on demand. */
export function untrusted(text) {
  const rest = [...printable(text ?? "")];
  const gap = rest.findLastIndex((each, index) => index > 0 && index <= SHOWN_CHARACTERS && /\s/.test(each));
  const end = rest.length > SHOWN_CHARACTERS && gap > 0 ? gap : SHOWN_CHARACTERS;
  const start = element("bdi", {}, rest.splice(0, end).join(""));
  if (!rest.length) return start;
  const summary = element("summary", {}, countOf(rest.length, "more character"));
  return [start, element("details", {}, summary, element("bdi", {}, rest.join("")))];
}
