// ERC20Votes adds a checkpoint in a new block, and only overwrites it within one.
import assert from "node:assert/strict";
import { OTHER, ROUNDS, account, compiled, deploy, mined } from "./wallet.js";

const share = await deploy(compiled("Share"));
await mined(share.write.delegate([account.address]));
for (let round = 0n; round < ROUNDS; round++) await mined(share.write.transfer([OTHER, 1n]));

// Without waiting for receipts, some transfers share a block and others do not.
const hashes = [];
for (let round = 0n; round < ROUNDS; round++) hashes.push(await share.write.transfer([OTHER, 1n]));
for (const hash of hashes) await mined(hash);
assert.equal(await share.read.getVotes([account.address]), 10n ** 27n - 2n * ROUNDS);
