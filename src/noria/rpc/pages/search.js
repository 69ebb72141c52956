// Finds blocks, transactions, addresses, jobs, a group's names, applications, sources, requests and letters.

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
  const message = "The node knows nothing with this hash. It removes old blocks, and blocks that left the chain.";
  return required(message, "eth_getBlockByHash", envelope?.hash ?? name, false);
}

/** Return whether the journal has this job of the displayed chain. Without a node, any chain will do. */
async function isMine(number) {
  const job = await optional("jobs_find", number);
  const chain = job && (await read("noria_parameters").catch(() => null));
  return job && (!chain || chain.genesisRoot === job.genesis_root);
}

/** Return the path of the page that answers a query, or throw `NotFound`. */
export async function search(query) {
  const text = query.trim().toLowerCase().replaceAll(",", "");
  const digits = text.replace(/^((tx|transaction|block|address|account)\s+)?(0x)?/, "");
  if (/^[\da-f]{40}$/.test(digits)) return `address/0x${digits}`;
  if (/^[\da-f]{64}$/.test(digits)) {
    if (await read("eth_getTransactionByHash", `0x${digits}`)) return `tx/0x${digits}`;
    try {
      return `block/${(await findBlock(`0x${digits}`)).hash}`;
    } catch (error) {
      for (const kind of ["source", "app", "letter"]) {
        if (await optional(`noria_${kind}`, `0x${digits}`)) return `${kind}/0x${digits}`;
      }
      throw error;
    }
  }
  const [, request] = /^request\s*#?(\d{1,15})$/.exec(text) ?? [];
  if (request) return `letter/0x${BigInt(request).toString(16).padStart(64, "0")}`;
  const [, kind = "block", number] = /^(job|block)?\s*#?(\d{1,15})$/.exec(text) ?? [];
  if (!number) {
    const [, name] = /^(?:app\s+)?([a-z\d-]{3,40})$/.exec(text) ?? [];
    if (name && (await optional("noria_app", name))) return `app/${name}`;
    const named = (await optional("group_find", query.trim())) ?? [];
    if (named.length === 1) return `address/${named[0]}`;
    if (named.length) throw new NotFound(`Several accounts have this name. Enter one of them: ${named.join(", ")}`);
    throw new NotFound(
      "Enter a block's number, a whole hash or address, an application's name, or “job 12”. " +
        "In a group, the pages of “noria web” also find machines and members by name.",
    );
  }
  if (kind === "job" && (await isMine(Number(number)))) return `mine/${number}`;
  await (kind === "job" ? findJob : findBlock)(number);
  return `${kind}/${number}`;
}
