// Connects the controls, the clock and the server's notifications to the current page.

import { announce } from "./announce.js";
import { NO_NODE, ageAnswers, forget } from "./data.js";
import { element, patch } from "./dom.js";
import { countOf, duration, printable } from "./format.js";
import { drawMenu, loadMenu } from "./menu.js";
import { explain, redraw, show } from "./page.js";
import { currentPath, viewOf } from "./routes.js";
import { call, connect, dropIfSilent, isConnected, silenceMs } from "./rpc.js";
import { search } from "./search.js";
import { untrusted } from "./text.js";

const TICK_MS = 2_000;
const PATIENCE_MS = 5_000;
const byId = (id) => document.getElementById(id);
const main = document.querySelector("main");

let view = null;
let missedUpdates = null; // A number while the page is paused.
let isSubscribed = false;
let nodeProblem = null; // Why `noria web` has no node at present.
let wasSilent = false;
let hasConnected = false;

const isLive = () => missedUpdates === null && !document.hidden;

async function navigate() {
  const path = currentPath();
  drawMenu();
  const next = await viewOf(path);
  if (path === currentPath()) show((view = next));
}

async function subscribe() {
  isSubscribed = true;
  loadMenu();
  try {
    await call("eth_subscribe", "newHeads");
    call("eth_subscribe", "finality").catch(() => {}); // Only full nodes have it.
    nodeProblem = null;
  } catch (error) {
    isSubscribed = false;
    nodeProblem = error.code === NO_NODE ? error.message : null;
  }
  drawConnection();
}

function opened() {
  // A browser does not retry a module that failed to load.
  if (view?.isLost) location.reload();
  // Another chain may be behind the port now, so nothing that the page knew can stay.
  forget();
  subscribe();
  drawConnection();
  if (hasConnected) navigate();
  else redraw();
  hasConnected = true;
}

function notified(event) {
  if (missedUpdates !== null) setMissedUpdates(missedUpdates + 1);
  if (!isLive() || !view?.followsHead) return;
  forget(event.finalised ? "noria_overview" : "eth_getBlockByNumber");
  redraw();
}

function tick() {
  dropIfSilent();
  drawConnection();
  if (!isLive() || !isConnected()) return;
  ageAnswers();
  if (!isSubscribed) subscribe();
  redraw();
}

function drawConnection() {
  const isSilent = nodeProblem !== null || silenceMs() > (isConnected() ? PATIENCE_MS : 0);
  const lacksNode = nodeProblem !== null && isConnected();
  const warning = lacksNode
    ? "No node answers, trying again. A job that is shown as running may be stalled."
    : `No answer for ${duration(silenceMs() / 1000)}, trying again. This page may be out of date.`;
  const cause = lacksNode && element("details", {}, element("summary", {}, "Details"), untrusted(nodeProblem));
  patch(byId("connection"), isSilent && [warning, cause]);
  if (isSilent !== wasSilent) announce(isSilent ? warning : "The server answers again.");
  if (wasSilent && !isSilent) patch(byId("not-found"), []); // That search may succeed now.
  wasSilent = isSilent;
}

function setMissedUpdates(number) {
  missedUpdates = number;
  patch(byId("pause"), number === null ? "Pause" : `Resume (${countOf(number, "update")})`);
}

byId("pause").addEventListener("click", () => {
  setMissedUpdates(missedUpdates === null ? 0 : null);
  tick();
});
byId("skip").addEventListener("click", () => main.focus());
byId("search").addEventListener("submit", async (event) => {
  event.preventDefault();
  patch(byId("not-found"), []);
  forget();
  try {
    location.hash = `#/${await search(byId("query").value)}`;
  } catch (error) {
    const reason = await explain(error);
    patch(byId("not-found"), untrusted(reason));
    announce(printable(reason));
  }
});
addEventListener("hashchange", async () => {
  patch(byId("not-found"), []);
  forget();
  await navigate();
  main.focus({ preventScroll: true });
  scrollTo(0, 0);
});
document.addEventListener("visibilitychange", tick);

connect({ opened, notified });
setInterval(tick, TICK_MS);
navigate();
