// Page addresses are URL fragments. A view's module loads when it is first needed.

import { link, notice } from "./widgets.js";

/** [pattern, module in views/, its function]. The pattern's groups are the function's arguments. */
const ROUTES = [
  [/^$/, "overview", "overview"],
  [/^block\/(\d{1,15}|0x[\da-f]{64})$/i, "block", "block"],
  [/^tx\/(0x[\da-f]{64})$/i, "transaction", "transaction"],
  [/^address\/(0x[\da-f]{40})$/i, "address", "address"],
  [/^jobs$/, "jobs", "jobs"],
  [/^job\/(\d{1,15})$/, "jobs", "job"],
  [/^apps$/, "apps", "apps"],
  [/^app\/([a-z\d-]{3,40}|0x[\da-f]{64})$/, "apps", "app"],
  [/^network$/, "network", "network"],
  [/^feeds$/, "feeds", "feeds"],
  [/^feed\/(0x[\da-f]{40})$/i, "feeds", "feed"],
  [/^children$/, "children", "children"],
  [/^child\/(\d{1,15})$/, "children", "child"],
  [/^letters$/, "portal", "letters"],
  [/^letter\/(0x[\da-f]{64})$/i, "portal", "letter"],
  [/^source\/(0x[\da-f]{64})$/i, "portal", "source"],
  [/^enclaves$/, "enclaves", "enclaves"],
  [/^miner$/, "miner", "miner"],
  [/^mine$/, "mine", "myJobs"],
  [/^mine\/(entry\/)?(\d{1,15})$/, "mine", "myJob"],
];

const apology = (title, ...sentence) => ({ title, parts: [() => notice("warn", sentence)] });

export const currentPath = () => location.hash.replace(/^#\/?/, "");
export const moduleOf = (path) => ROUTES.find(([pattern]) => pattern.test(path))?.[1];

export async function viewOf(path) {
  const [pattern, file, name] = ROUTES.find(([each]) => each.test(path)) ?? [];
  if (!pattern) return apology("No such page", "Check the address, or go to the ", link("", "overview"), ".");
  const module = await import(`./views/${file}.js`).catch(() => null);
  if (!module) return { ...apology("Page not loaded", "The server did not send this page. Reload it."), isLost: true };
  return module[name](...pattern.exec(path).slice(1));
}
