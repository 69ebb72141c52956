// The oracle's feeds, and who signs them.

import { read, required } from "../data.js";
import { count, duration, short } from "../format.js";
import { Pager } from "../paging.js";
import { untrusted } from "../text.js";
import {
  addressLink,
  age,
  amount,
  badge,
  code,
  copyable,
  facts,
  figures,
  joined,
  link,
  listing,
  note,
  section,
  time,
} from "../widgets.js";

const TITLES = "Anybody can open a feed with any title. Only its address identifies it.";

export function feeds() {
  const pager = new Pager();
  return { title: "Feeds", subject: () => read("noria_feeds", pager.cursor), parts: [list(pager), panel] };
}

export function feed(address) {
  return {
    title: "Feed",
    subject: () => required(`${address} is not a feed.`, "noria_feed", address),
    parts: [terms, reports],
  };
}

const quorum = (group) => `${count(group.quorum)} of ${count(group.signers.length)}`;
const signers = (group) => (group.signers.length ? joined(group.signers.map(addressLink)) : "none known");

function freshness(found) {
  if (found.value === null) return badge("no report yet");
  return found.stale ? badge("stale", "warn") : badge("fresh", "good");
}

const list = (pager) => (page) =>
  listing(
    "Feeds of the oracle",
    page.feeds,
    {
      key: (each) => each.address,
      empty: "There are no feeds yet. “noria oracle feed” opens one.",
      columns: [
        ["Feed", (each) => link(`feed/${each.address}`, code(short(each.address.toLowerCase())))],
        ["Title", (each) => untrusted(each.title), "prose"],
        ["Value", (each) => each.value, "number"],
        ["Reported", (each) => each.time && age(each.time)],
        ["State", freshness],
        ["Signers", (each) => `${quorum(each)} ${each.usesPanel ? "on the panel" : "named"}`],
      ],
    },
    pager.buttons(page.next),
    note(TITLES),
  );

function panel({ panel: found }) {
  if (!found) return section("Panel", note("There is no valid panel, so only feeds with named signers get reports."));
  return section(
    "Panel",
    facts(
      ["Number", count(found.number)],
      ["Valid until", time(found.validUntil)],
      ["Quorum", quorum(found)],
      ["Signers", signers(found)],
    ),
  );
}

function terms(found) {
  return [
    figures(
      ["Value", found.value ?? "none", freshness(found)],
      ["Reported", found.time ? age(found.time) : "never", `reads revert after ${duration(found.maxAgeSeconds)}`],
      ["Quorum", quorum(found), found.usesPanel ? "reporters of the panel" : "named signers"],
      found.usesPanel && [
        "Funds",
        amount(found.moneyWei),
        found.secondsLeft && `for about ${duration(Number(found.secondsLeft))}`,
      ],
    ),
    section(
      "Terms",
      facts(
        ["Title", untrusted(found.title)],
        ["Address", copyable(found.address)],
        ["Trust", untrusted(found.trust)],
        ["Signers", signers(found)],
        found.usesPanel && ["Served by the panel", found.served ? "yes" : "no"],
        ["Read every", duration(found.everySeconds)],
        ["Heartbeat", duration(found.heartbeatSeconds)],
        found.pages.length > 0 && ["Sources", joined(found.pages.map(untrusted))],
      ),
      note(TITLES),
    ),
  ];
}

function reports(found) {
  return listing("Latest reports", found.reports, {
    key: (report) => report.round,
    columns: [
      ["Round", (report) => link(`tx/${report.transaction}`, count(report.round))],
      ["Value", (report) => report.value, "number"],
      ["Time", (report) => time(report.time)],
      ["Signers", signers, "prose"],
    ],
  });
}
