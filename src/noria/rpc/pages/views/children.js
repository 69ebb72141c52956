// Child chains, their operators and open challenges.

import { read, required } from "../data.js";
import { count, countOf } from "../format.js";
import { Pager } from "../paging.js";
import {
  addressLink,
  amount,
  badge,
  blockLink,
  command,
  facts,
  figures,
  link,
  listing,
  note,
  notice,
  section,
  time,
} from "../widgets.js";
import { inbox } from "./portal.js";

export function children() {
  return { title: "Child chains", parts: [list(new Pager())] };
}

export function child(number) {
  const subject = () => required(`Child ${number} does not exist.`, "noria_getChild", Number(number));
  return { title: `Child chain ${number}`, subject, parts: [state, challenges, inbox, details] };
}

const operator = (found) => (found.operator ? addressLink(found.operator) : badge("halted", "bad"));
const batches = (found) => `${count(found.finalBatches)} of ${count(found.batches)}`;

const list = (pager) => async () => {
  const page = await read("noria_children", pager.cursor);
  return listing(
    "Children",
    page.children,
    {
      key: (each) => each.child,
      empty: "There are no child chains yet. “noria child start” creates one.",
      columns: [
        ["Child", (each) => link(`child/${each.child}`, `child ${each.child}`)],
        ["Operator", operator],
        ["Bond", (each) => amount(each.bondWei), "number"],
        ["Users' money", (each) => amount(each.lockedWei), "number"],
        ["Final batches", batches, "number"],
        [
          "Open challenges",
          (each) => badge(each.openChallenges ?? "unknown", each.openChallenges ? "warn" : ""),
          "number",
        ],
      ],
    },
    pager.buttons(page.next),
  );
};

const commandFor = (verb, found) => command(`noria child ${verb} ${Number(found.child)}`);

async function headline(found) {
  if (!found.operator)
    return notice("bad", ["This child has no operator. Take your money out: ", await commandFor("leave", found)]);
  if (found.openChallenges === null) return notice("warn", "The node lacks the history to list open challenges.");
  if (found.challenges.some((each) => each.overdue))
    return notice("bad", "The operator has not answered a challenge in time, and can lose its bond.");
  if (found.openChallenges)
    return notice("warn", `The operator must answer ${countOf(found.openChallenges, "challenge")}, or lose its bond.`);
  return notice("", "This child has an operator and no open challenge.");
}

async function state(found) {
  return [
    await headline(found),
    found.kept &&
      notice("warn", [
        "Keepers hold this child's data. They can lose its money, or help to steal it. See who they are: ",
        await commandFor("status", found),
      ]),
    figures(
      ["Users' money", amount(found.lockedWei), "held on the main chain"],
      ["Bond", amount(found.bondWei)],
      ["Final batches", batches(found)],
      ["Waiting in the inbox", count(found.waitingEntries)],
    ),
  ];
}

function challenges(found) {
  return (
    found.challenges.length > 0 &&
    listing("Open challenges", found.challenges, {
      key: (each) => `${each.batch} ${each.index}`,
      columns: [
        ["Batch", (each) => count(each.batch)],
        ["Block in the batch", (each) => count(each.index)],
        ["Challenger", (each) => addressLink(each.challenger)],
        ["Deposit", (each) => amount(each.depositWei), "number"],
        ["Proof due", (each) => [time(each.answerBy), " ", each.overdue && badge("overdue", "bad")]],
      ],
    })
  );
}

async function details(found) {
  return section(
    "Details",
    facts(
      ["Operator", operator(found)],
      ["Chain id", found.chainId],
      ["Created in block", blockLink(found.createdBlock)],
      ["Last committed block", count(found.lastBlock)],
      ["Check its blocks", await commandFor("status", found)],
    ),
    note("This page does not execute the child's blocks, so it cannot tell whether they are true."),
  );
}
