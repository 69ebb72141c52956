// OpenZeppelin's transparent proxy keeps its state through an upgrade.
import assert from "node:assert/strict";
import { encodeFunctionData, getContractAddress, pad } from "viem";
import { OTHER, account, at, client, compiled, deploy, mined, published } from "./wallet.js";

const IMPLEMENTATION_SLOT = "0x360894a13ba1a3210667c828492db98dca3e2076cc3735a920a3ca505d382bbc";
const openZeppelin = (name) => published(`@openzeppelin/contracts/build/contracts/${name}`);
const [first, second] = [await deploy(compiled("Share")), await deploy(compiled("Share"))];
const mint = encodeFunctionData({ abi: first.abi, functionName: "mint", args: [account.address] });
const { address } = await deploy(openZeppelin("TransparentUpgradeableProxy"), first.address, account.address, mint);
const admin = at(openZeppelin("ProxyAdmin"), getContractAddress({ from: address, nonce: 1n }));
const share = at(first, address);

await mined(share.write.delegate([account.address]));
await mined(share.write.transfer([OTHER, 3n]));
await mined(admin.write.upgradeAndCall([address, second.address, "0x"]));
await mined(share.write.transfer([OTHER, 4n]));
assert.equal(await client.getStorageAt({ address, slot: IMPLEMENTATION_SLOT }), pad(second.address));
assert.equal(await share.read.balanceOf([OTHER]), 7n);
