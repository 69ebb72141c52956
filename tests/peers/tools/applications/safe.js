// A Safe of two owners moves votes. SafeL2 logs each whole transaction.
import assert from "node:assert/strict";
import { concat, encodeFunctionData, parseEventLogs, zeroAddress } from "viem";
import { generatePrivateKey, privateKeyToAccount } from "viem/accounts";
import { OTHER, account, at, compiled, deploy, mined, published } from "./wallet.js";

const artifact = (path) => published(`@safe-global/safe-smart-account/build/artifacts/contracts/${path}`);
const singleton = await deploy(artifact("SafeL2.sol/SafeL2"));
const factory = await deploy(artifact("proxies/SafeProxyFactory.sol/SafeProxyFactory"));
const share = await deploy(compiled("Share"));

// A Safe wants its signatures in the order of their addresses.
const owners = [account, privateKeyToAccount(generatePrivateKey())].sort((one, other) => one.address - other.address);
const settings = [owners.map(({ address }) => address), 2n, zeroAddress, "0x", zeroAddress, zeroAddress, 0n, zeroAddress];
const setup = encodeFunctionData({ abi: singleton.abi, functionName: "setup", args: settings });
const { logs } = await mined(factory.write.createProxyWithNonce([singleton.address, setup, 0n]));
const safe = at(singleton, parseEventLogs({ abi: factory.abi, logs })[0].args.proxy);

async function execute(functionName, ...args) {
  const data = encodeFunctionData({ abi: share.abi, functionName, args });
  const transaction = [share.address, 0n, data, 0, 0n, 0n, 0n, zeroAddress, zeroAddress];
  const hash = await safe.read.getTransactionHash([...transaction, await safe.read.nonce()]);
  const signatures = await Promise.all(owners.map((owner) => owner.sign({ hash })));
  await mined(safe.write.execTransaction([...transaction, concat(signatures)]));
}

await mined(share.write.transfer([safe.address, 10n]));
await execute("delegate", safe.address);
await execute("transfer", OTHER, 3n);
await execute("transfer", OTHER, 4n);
assert.equal(await share.read.getVotes([safe.address]), 3n);
