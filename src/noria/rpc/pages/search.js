// Finds blocks, transactions, addresses and jobs.

import { NotFound, latestBlock, optional, read, required } from "./data.js";
import { count, hex } from "./format.js";

export const findJob = (number) => required(`Job ${number} does not exist.`, "noria_job", Number(number));

/** Return the payload of the block with this number, hash or root. */
export async function findBlock(name) {
  if (name.length < 66) {
    const block = await read("eth_getBlockByNumber", hex(name), false);
    if (block) return block;
    throw new NotFound(`Block ${name} does not exist. The newest block is ${count((await latestBlock()).number)}.`);
  }
  const envelope = await optional("noria_getBlock", name);
  const message = "This node knows nothing with this hash. It removes old blocks, and blocks that left the chain.";
  return required(message, "eth_getBlockByHash", envelope?.hash ?? name, false);
}

/** Return the path of the page that answers a query, or throw `NotFound`. */
export async function search(query) {
  const text = query.trim().toLowerCase().replaceAll(",", "");
  const digits = text.replace(/^0x/, "");
  if (/^[\da-f]{40}$/.test(digits)) return `address/0x${digits}`;
  if (/^[\da-f]{64}$/.test(digits)) {
    if (await read("eth_getTransactionByHash", `0x${digits}`)) return `tx/0x${digits}`;
    return `block/${(await findBlock(`0x${digits}`)).hash}`;
  }
  const [, kind = "block", number] = /^(job|block)?\s*#?(\d{1,15})$/.exec(text) ?? [];
  if (!number) throw new NotFound("Enter a block's number, a whole hash or address, or a job such as “job 12”.");
  await (kind === "job" ? findJob : findBlock)(number);
  return `${kind}/${number}`;
}
