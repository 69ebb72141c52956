// Draws a view. A view is {title, parts, close?}, and each part is an async function that returns content.
// Parts load and fail independently. `view.subject`, if present, is loaded first and passed to each part.

import { NO_METHOD, NO_NODE, NotFound, PRUNED, read } from "./data.js";
import { element, patch } from "./dom.js";
import { duration } from "./format.js";
import { Disconnected, RpcError } from "./rpc.js";
import { untrusted } from "./text.js";
import { note, notice } from "./widgets.js";

const main = document.querySelector("main");
let view = null;
let slots = [];

export function show(next) {
  view?.close?.();
  view = next;
  document.title = `${view.title} · Noria`;
  patch(main, []);
  const frame = (_, index) => element("div", { class: "part", "aria-busy": true }, index === 0 && note("Loading…"));
  patch(main, [element("h1", {}, view.title), view.parts.map(frame)]);
  const nodes = main.querySelectorAll(".part");
  slots = view.parts.map((part, index) => ({ part, subject: view.subject, node: nodes[index], isFirst: index === 0 }));
  redraw();
}

export function redraw() {
  for (const slot of slots) draw(slot);
}

/** Draw a part. While it waits for a slow server, further requests collapse into one. */
async function draw(slot) {
  slot.isOutdated = true;
  if (slot.isLoading) return;
  slot.isLoading = true;
  while (slot.isOutdated && slot.node.isConnected) {
    slot.isOutdated = false;
    let reportsErrors = slot.isFirst;
    try {
      const subject = await slot.subject?.();
      reportsErrors = true;
      patch(slot.node, await slot.part(subject));
    } catch (error) {
      if (error instanceof Disconnected) continue; // The bar says so, and the old content is still useful.
      if (error.code === NO_NODE) reportsErrors = slot.isFirst; // Every part would say the same.
      patch(slot.node, reportsErrors && notice("warn", untrusted(await explain(error))));
    }
    slot.node.removeAttribute("aria-busy");
  }
  slot.isLoading = false;
}

export async function explain(error) {
  if (error instanceof NotFound || error instanceof Disconnected) return error.message;
  if (!(error instanceof RpcError)) return `This part cannot show the server's unexpected answer: ${error.message}`;
  if (error.code === NO_NODE) return "This needs a node, and none answers.";
  if (error.code === NO_METHOD) return `This server does not offer this data: ${error.message}`;
  if (error.code !== PRUNED) return `The server says: ${error.message}`;
  const kept = (await read("noria_overview").catch(() => null))?.historySeconds;
  const cause = kept ? `The node keeps data for ${duration(kept)}` : "The node lacks this data";
  return `${cause} (${error.message}). Ask a node that keeps the archive.`;
}
