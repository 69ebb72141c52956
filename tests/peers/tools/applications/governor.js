// A proposal from its creation to its execution. Its long description makes a large log.
import assert from "node:assert/strict";
import { encodeFunctionData, keccak256, toHex } from "viem";
import { OTHER, account, client, compiled, deploy, mined } from "./wallet.js";

const [PENDING, ACTIVE] = [0, 1];
const IN_FAVOUR = 1;
const share = await deploy(compiled("Share"));
const club = await deploy(compiled("Club"), share.address);
await mined(share.write.transfer([club.address, 7n]));
await mined(share.write.delegate([account.address]));

const payment = encodeFunctionData({ abi: share.abi, functionName: "transfer", args: [OTHER, 7n] });
const actions = [[share.address], [0n], [payment]];
const description = "Pay the gardener. ".repeat(200);
const proposal = [...actions, keccak256(toHex(description))];
const id = await club.read.hashProposal(proposal);

// The Governor counts blocks, and only miners keep making them without transactions.
async function leave(state) {
  while ((await club.read.state([id])) === state) await mined(client.sendTransaction({ to: OTHER }));
}

await mined(club.write.propose([...actions, description]));
await leave(PENDING);
await mined(club.write.castVoteWithReason([id, IN_FAVOUR, description]));
await leave(ACTIVE);
await mined(club.write.execute(proposal));
assert.equal(await share.read.balanceOf([OTHER]), 7n);
