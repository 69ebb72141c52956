// The chain's name, and links to the pages that this server has data for.

import { isOwnNode, optional, read } from "./data.js";
import { element, patch } from "./dom.js";
import { currentPath, moduleOf } from "./routes.js";
import { untrusted } from "./text.js";

const OF_FULL_NODES = {
  jobs: "Jobs",
  apps: "Hosting",
  network: "Network",
  feeds: "Feeds",
  children: "Child chains",
  enclaves: "Enclaves",
};
const CHAINS = { dev: "development chain", child: "child chain" };
let pages = { "": "Overview" };

export async function loadMenu() {
  // `noria web` knows whose node it uses only once it has connected, so the node is asked first.
  const status = await optional("noria_status").catch(() => null);
  const server = await read("noria_server").catch(() => null);
  if (!server) return;
  pages = {
    "": "Overview",
    ...(server.kind === "web" && { mine: "My jobs" }),
    ...(status?.miner && isOwnNode(server) && { miner: "My miner" }),
    ...(status && OF_FULL_NODES),
    ...((status || server.kind !== "web") && { letters: "Portal" }),
  };
  const child = server.kind === "child" && (await read("noria_child").catch(() => null));
  const childName = child && `child chain ${child.child}${server.name ? `: ${server.name}` : ""}`;
  patch(document.getElementById("chain"), untrusted(childName || (status?.chain ?? CHAINS[server.kind])));
  patch(document.getElementById("rehearsal"), status?.rehearsal ? untrusted(`${status.rehearsal}.`) : []);
  drawMenu();
}

export function drawMenu() {
  const current = moduleOf(currentPath());
  const entry = ([path, name]) =>
    element("a", { key: path, href: `#/${path}`, "aria-current": moduleOf(path) === current && "page" }, name);
  patch(document.querySelector("nav"), Object.entries(pages).map(entry));
}
