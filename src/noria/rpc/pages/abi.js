// Decodes calls, events and errors. The node supplies the ABIs of system contracts and tokens.
// An ABI that the user adds stays in this browser.

import { optional } from "./data.js";
import { call } from "./rpc.js";
import { bytesOf } from "./text.js";

const ENTRIES_MAX = 500;
const VALUES_MAX = 2_000;
const WORD = 64;
const TYPE = /^(address|bool|string|bytes\d{0,2}|u?int\d{1,3}|tuple|function|u?fixed\d+x\d+)(\[\d*\])*$/;
const keyOf = (address) => `abi ${address.toLowerCase()}`;

export function addedAbi(address) {
  try {
    return JSON.parse(localStorage.getItem(keyOf(address))) ?? [];
  } catch {
    return []; // The browser forbids storage.
  }
}

export const removeAbi = (address) => localStorage.removeItem(keyOf(address));

/** Store an ABI or a compiler's artifact, or throw. The node only hashes the signatures. */
export async function addAbi(address, text) {
  const parsed = JSON.parse(text);
  const all = parsed?.abi ?? parsed;
  const found = Array.isArray(all) ? all.filter((each) => ["function", "event", "error"].includes(each?.type)) : [];
  if (!found.length || found.length > ENTRIES_MAX) {
    throw new Error(`it must list 1 to ${ENTRIES_MAX} functions, events and errors`);
  }
  const entries = [];
  for (const { type, name, inputs = [] } of found) {
    const signature = new TextEncoder().encode(`${name}(${typesOf(inputs)})`);
    const digits = Array.from(signature, (byte) => byte.toString(16).padStart(2, "0")).join("");
    entries.push({ type, name, inputs, hash: await call("web3_sha3", `0x${digits}`) });
  }
  localStorage.setItem(keyOf(address), JSON.stringify(entries));
}

function typesOf(fields, what = "an entry must list its inputs") {
  if (!Array.isArray(fields)) throw new Error(what);
  return fields.map((field) => {
    if (typeof field?.type !== "string" || !TYPE.test(field.type)) throw new Error(`${field?.type} is not a type`);
    return field.type.replace("tuple", () => `(${typesOf(field.components, "a tuple must list its components")})`);
  });
}

/**
 * Decode the "function", "error" or "event" of a contract, or return null.
 * The result is {contract, name, values}, and each value is {name, type, value}. Lists and structs hold such values.
 */
export async function decode(address, kind, data, topics = []) {
  const { contract, entries = [] } = (await optional("noria_abi", address.toLowerCase())) ?? {};
  const isEvent = kind === "event";
  for (const entry of contract ? entries : [...addedAbi(address), ...entries]) {
    if (entry.type !== kind || (isEvent ? entry.hash !== topics[0] : entry.hash.slice(0, 10) !== data.slice(0, 10))) {
      continue;
    }
    try {
      const values = isEvent ? ofLog(entry.inputs, data, topics) : reader(data.slice(10))(entry.inputs);
      return { contract, name: entry.name, values };
    } catch {
      // The data does not fit this entry, but may fit another with the same hash.
    }
  }
  return null;
}

function ofLog(fields, data, [, ...topics]) {
  const plain = reader(data.slice(2))(fields.filter((field) => !field.indexed));
  if (plain.length + topics.length !== fields.length) throw new RangeError();
  return fields.map((field) => {
    if (!field.indexed) return plain.shift();
    const isHashed = /^(string|bytes|tuple)$|\]/.test(field.type);
    return reader(topics.shift().slice(2))([isHashed ? { ...field, type: "bytes32" } : field])[0];
  });
}

function arrayOf(field) {
  const [, type, length] = /^(.*)\[(\d*)\]$/.exec(field.type) ?? [];
  return type && { item: { ...field, name: "", type }, length };
}

function isDynamic(field) {
  const array = arrayOf(field);
  if (array) return array.length === "" || isDynamic(array.item);
  return field.type === "tuple" ? field.components.some(isDynamic) : ["string", "bytes"].includes(field.type);
}

/** Return a strict decoder of hexadecimal digits. Offsets may overlap, so it counts what it reads. */
function reader(digits) {
  let [values, unread] = [0, 2 * digits.length];

  function take(cursor, size = WORD) {
    if ((cursor.at += size) > digits.length || (unread -= size) < 0) throw new RangeError();
    return digits.slice(cursor.at - size, cursor.at);
  }
  const number = (cursor) => Number(BigInt(`0x${take(cursor)}`));

  function sequence(fields, cursor = { at: 0 }) {
    const start = cursor.at;
    return fields.map((field) => {
      if (++values > VALUES_MAX) throw new RangeError();
      const value = one(field, isDynamic(field) ? { at: start + 2 * number(cursor) } : cursor);
      return { name: field.name, type: field.type, value };
    });
  }

  function one(field, cursor) {
    const array = arrayOf(field);
    if (array) {
      const length = array.length === "" ? number(cursor) : Number(array.length);
      return sequence(Array(Math.min(length, VALUES_MAX + 1)).fill(array.item), cursor);
    }
    if (field.type === "tuple") return sequence(field.components, cursor);
    if (!isDynamic(field)) return scalar(field.type, take(cursor));
    const content = take(cursor, 2 * number(cursor));
    const text = field.type === "string" && new TextDecoder().decode(bytesOf(content));
    return text === false || /[\0\ufffd]/.test(text) ? `0x${content}` : text; // A string can be binary.
  }

  return sequence;
}

function scalar(type, word) {
  const [, kind, size] = /^(\D+)(\d*)/.exec(type);
  if (kind === "bytes") return `0x${word.slice(0, 2 * size)}`;
  const bits = { address: 160, bool: 1, uint: size, int: size }[kind];
  if (!bits) return `0x${word}`;
  const value = kind === "int" ? BigInt.asIntN(256, BigInt(`0x${word}`)) : BigInt(`0x${word}`);
  if (value !== (kind === "int" ? BigInt.asIntN : BigInt.asUintN)(bits, value)) throw new RangeError();
  return kind === "address" ? `0x${word.slice(24)}` : kind === "bool" ? value === 1n : String(value);
}
