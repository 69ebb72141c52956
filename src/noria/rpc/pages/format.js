// Numbers, amounts and times as text. Wei and fuel can exceed 2⁵³, so sums and exact values use BigInt.

const WHOLE = new Intl.NumberFormat("en-GB");
const ROUNDED = new Intl.NumberFormat("en-GB", { maximumSignificantDigits: 4 });
const LOCAL_TIME = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "medium" });
const SUPERSCRIPTS = "⁰¹²³⁴⁵⁶⁷⁸⁹";

export const count = (value) => WHOLE.format(BigInt(value));
export const rounded = (value, digits = 4) => ROUNDED.format(value.toPrecision(digits));
export const countOf = (value, noun) => `${count(value)} ${noun}${Number(value) === 1 ? "" : "s"}`;
export const sum = (items, pick) => items.reduce((total, item) => total + BigInt(pick(item)), 0n);
export const hex = (number) => `0x${BigInt(number).toString(16)}`;
export const short = (hash) => `${hash.slice(0, 8)}…${hash.slice(-4)}`;
export const percent = (part, whole) => `${Number(whole) ? Math.round((100 * Number(part)) / Number(whole)) : 0}%`;
export const localTime = (date) => LOCAL_TIME.format(date);

/** Round wei to four digits of NOR. Amounts below a millionth of a NOR are in gwei or wei. */
export function nor(wei) {
  const value = Number(BigInt(wei));
  const size = Math.abs(value);
  if (size >= 1e21) return `${count(BigInt(wei) / 10n ** 18n)} NOR`;
  if (size >= 1e12 || size === 0) return `${ROUNDED.format(value / 1e18)} NOR`;
  return size >= 1e6 ? `${ROUNDED.format(value / 1e9)} gwei` : `${count(wei)} wei`;
}

/** Write a large number as 2.1·10⁹. */
export function magnitude(value) {
  if (BigInt(value) < 1_000_000n) return count(value);
  const [digits, exponent] = Number(value).toExponential(1).split("e+");
  return `${digits}·10${[...exponent].map((digit) => SUPERSCRIPTS[digit]).join("")}`;
}

/** Write a fixed-point integer exactly. */
export function decimal(value, decimals) {
  const sign = BigInt(value) < 0n ? "-" : "";
  const size = sign ? -BigInt(value) : BigInt(value);
  const unit = 10n ** BigInt(decimals);
  const fraction = String(size % unit)
    .padStart(decimals, "0")
    .replace(/0+$/, "");
  return `${sign}${count(size / unit)}${fraction && "."}${fraction}`;
}

export function duration(seconds) {
  const units = [
    [86_400, "days"],
    [3_600, "h"],
    [60, "min"],
  ];
  const [length, unit] = units.find(([each]) => seconds >= 2 * each) ?? [1, "s"];
  return `${count(Math.round(Math.max(0, seconds) / length))} ${unit}`;
}

export function bytes(size) {
  const units = [
    [1e12, "TB"],
    [1e9, "GB"],
    [1e6, "MB"],
    [1e3, "kB"],
  ];
  const found = units.find(([each]) => size >= each);
  return found ? `${(size / found[0]).toFixed(1)} ${found[1]}` : countOf(Math.round(size), "byte");
}

/** Control characters, and characters that hide or reorder text. Tabs and line feeds are harmless. */
const DECEPTIVE = /(?![\t\n])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\u115f\u1160\u3164\uffa0]/gu;
/** The joiners and marks that spell emoji and Persian. After an ASCII character, they would only disguise a word. */
const SPELLING = /^[^\0-\x7f][\u200c-\u200f\u{e0020}-\u{e007f}]/u;

const defuse = (found, at, text) => (at > 0 && SPELLING.test(text[at - 1] + found) ? found : "\ufffd");
export const printable = (text) => String(text).replaceAll("\r\n", "\n").replace(DECEPTIVE, defuse);
