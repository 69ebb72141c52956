// Hosted applications, their hosts and their money.

import { optional, read, required } from "../data.js";
import { element } from "../dom.js";
import { inWords } from "../events.js";
import { count, short } from "../format.js";
import { Pager } from "../paging.js";
import { untrusted } from "../text.js";
import {
  addressLink,
  amount,
  badge,
  blockLink,
  command,
  facts,
  figures,
  hourlyPrice,
  joined,
  link,
  listing,
  note,
  notice,
  section,
  time,
} from "../widgets.js";

const STATES = {
  open: ["", "This application is paid for. The chain cannot tell whether its hosts answer."],
  frozen: ["bad", "This application is frozen: visitors get status 402. Without a top-up, its hosts delete its state."],
  closing: ["warn", "This application is closed. Its hosts collect, and the owner then gets the rest of the escrow."],
  ended: ["", "This application has ended. Its name stays with its owner."],
};
/** A name enters a command and a URL, so the page does not trust the node to have checked it. */
const nameOf = (found) => found.name.replace(/[^a-z\d-]/g, "");
const state = (found) => badge(found.state, STATES[found.state][0]);
const freezes = (found) => (found.state === "open" ? time(found.freezes) : found.state === "frozen" && "already");

export function apps() {
  return { title: "Hosting", parts: [list(new Pager())] };
}

export function app(name) {
  const subject = () => required("No application has this name.", "noria_app", name);
  return { title: `Application ${name.length > 40 ? short(name) : name}`, subject, parts: [money, hosts, details] };
}

const list = (pager) => async () => {
  const page = await read("noria_apps", pager.cursor);
  const columns = [
    ["Name", (each) => link(`app/${nameOf(each)}`, nameOf(each))],
    ["State", state],
    ["Owner", (each) => addressLink(each.owner)],
    ["Hosts", (each) => joined(each.hosts.map((host) => addressLink(host.address)))],
    ["Escrow", (each) => amount(each.escrowWei), "number"],
    ["Freezes at the earliest", freezes],
  ];
  const layout = { key: (each) => each.id, empty: "There are none yet. “noria deploy” opens one.", columns };
  return listing("Applications", page.apps, layout, pager.buttons(page.next));
};

function money(found) {
  const isHosted = found.deleted !== null;
  return [
    notice(...STATES[found.state], isHosted && found.hosts.length < 3 ? ["An empty seat waits for a host."] : []),
    figures(
      ["Escrow", amount(found.escrowWei), "includes what hosts have not yet collected"],
      isHosted && ["Rent per day", amount(found.dailyRentWei), "for three hosts"],
      isHosted && ["Use per day", amount(found.dailyUseWei), "at most"],
    ),
    isHosted && facts(["Freezes at the earliest", freezes(found)], ["Deleted at the earliest", time(found.deleted)]),
  ];
}

function hosts(found) {
  const role = ({ address }) => ["leader", "member", "member"][found.members.indexOf(address)] ?? "third host";
  const columns = [
    ["Host", (host) => addressLink(host.address)],
    [`In term ${count(found.term)}`, role],
    ["Seated in block", (host) => blockLink(host.seatedBlock)],
    ["May still charge for use", (host) => amount(host.bucketWei), "number"],
  ];
  const remark = note("A failure starts a term with two members. The chain does not show when the third host joins.");
  return found.hosts.length > 0 && listing("Hosts", found.hosts, { columns }, found.term > 0 && remark);
}

async function details(found) {
  const name = nameOf(found);
  const url = (await optional("noria_status"))?.gateway?.replace("{name}", name);
  const visit = /^https?:\/\//.test(url) && element("a", { href: url, rel: "noreferrer" }, untrusted(url));
  const columns = [
    ["Block", (event) => blockLink(event.block)],
    ["Event", inWords, "prose"],
  ];
  return [
    section(
      "Details",
      facts(
        ["Name", name],
        found.state === "open" && visit && ["At the node's gateway", visit],
        ["Owner", addressLink(found.owner)],
        ["Price per core-hour", hourlyPrice(found.priceWei)],
        ["Allowed hosts", found.allowed.length ? joined(found.allowed.map(addressLink)) : "any miner that hosts"],
        found.deleted !== null && ["Ask its hosts", await command(`noria app status ${name}`)],
      ),
    ),
    listing("Latest events", found.events, { columns }, note(`The list begins at block ${count(found.fromBlock)}.`)),
  ];
}
