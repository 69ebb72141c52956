// Multicall3 is at its usual address.
import assert from "node:assert/strict";
import { OTHER, account, client, compiled, deploy } from "./wallet.js";

const multicallAddress = "0xca11bde05977b3631167028862be2a173976ca11";
const { abi, address } = await deploy(compiled("Share"));
const contracts = [account.address, OTHER].map((owner) => ({ abi, address, functionName: "balanceOf", args: [owner] }));
assert.deepEqual(await client.multicall({ contracts, multicallAddress, allowFailure: false }), [10n ** 27n, 0n]);
