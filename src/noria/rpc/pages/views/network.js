// Who runs what in a group, the miners with their prices, and the node's peers.

import { isOwnNode, read } from "../data.js";
import { count, countOf, duration, localTime, short } from "../format.js";
import { groupWork } from "../group.js";
import { Pager } from "../paging.js";
import { untrusted } from "../text.js";
import {
  addressLink,
  amount,
  badge,
  code,
  facts,
  fuel,
  hourlyPrice,
  joined,
  listing,
  note,
  notice,
  section,
} from "../widgets.js";

/** A single missed vote is normal, and warnings about it would teach people to ignore warnings. */
export const MISSED_VOTES_WARNING = 3;

export function network() {
  return { title: "Network", parts: [groupWork, miners(new Pager()), node, peers] };
}

function activity(miner) {
  const { state, fault } = miner.standing;
  if (!["active", "inactive"].includes(state)) return badge(state, fault ? "bad" : "");
  if (miner.jailed) return badge("jailed", "bad");
  if (miner.missedVotes >= MISSED_VOTES_WARNING) return badge(`missed ${count(miner.missedVotes)} votes`, "warn");
  return miner.active ? badge("active", "good") : badge("inactive", "warn");
}

const TERMS = [
  ["State", activity],
  ["Price per core-hour", (miner) => hourlyPrice(miner.askPriceWei), "number"],
  ["Capacity", (miner) => fuel(miner.capacity), "number"],
  ["Weight", (miner) => fuel(miner.weight), "number"],
  ["Bond", (miner) => amount(miner.bondWei), "number"],
  ["Last active", (miner) => `epoch ${count(miner.lastActiveEpoch)}`, "number"],
];

export const minerFacts = (miner, ...more) =>
  facts(
    ...TERMS.map(([name, draw]) => [name, draw(miner)]),
    miner.standing.freeAt && [
      "Unbonding",
      [amount(miner.standing.unbondingWei), `, free from ${localTime(new Date(1000 * miner.standing.freeAt))}`],
    ],
    ...more,
  );

const miners = (pager) => async () => {
  const found = await read("noria_miners", pager.cursor);
  const cheapest =
    pager.cursor === null && found.miners.find((miner) => miner.active && !miner.jailed && Number(miner.capacity));
  return [
    notice("", [
      cheapest && ["A core-hour costs from ", hourlyPrice(cheapest.askPriceWei), ". "],
      `The network has ${countOf(found.total, "miner")} in epoch ${count(found.epoch)}.`,
    ]),
    listing(
      "Miners by price",
      found.miners,
      {
        key: (miner) => miner.address,
        columns: [["Miner", (miner) => addressLink(miner.address)], ...TERMS],
      },
      pager.buttons(found.next),
      note("Prices assume 10¹⁰ fuel per core and second. A job pays for each replica."),
    ),
  ];
};

async function node() {
  const { reachability, problems, version, peerId } = await read("noria_status");
  const server = await read("noria_server");
  return section(
    isOwnNode(server) ? "This node" : `The node at ${new URL(server.node ?? location.href).host}`,
    problems.length > 0 && notice("warn", "The node reports:", problems.map(untrusted)),
    facts(
      [
        "Reachability",
        [badge(reachability.state, reachability.problem ? "warn" : ""), " ", untrusted(reachability.problem)],
      ],
      reachability.addresses.length > 0 && ["Addresses", joined(reachability.addresses.map(code))],
      ["Peer id", code(peerId)],
      ["Version", untrusted(version)],
    ),
  );
}

async function peers() {
  const found = [...(await read("noria_peers"))].sort((a, b) => a.peerId.localeCompare(b.peerId));
  return listing("Peers", found, {
    key: (peer) => peer.peerId,
    empty: "The node has no peers.",
    columns: [
      ["Peer", (peer) => code(short(peer.peerId))],
      ["Name", (peer) => untrusted(peer.agent), "prose"],
      ["Address", (peer) => untrusted(peer.address?.replace(/\/p2p\/\w+$/, "")), "prose"],
      ["Direction", (peer) => peer.direction],
      ["Head slot", (peer) => (peer.headSlot === null ? "unknown" : count(peer.headSlot)), "number"],
      ["Connected for", (peer) => duration(peer.connectedSeconds), "number"],
    ],
  });
}
