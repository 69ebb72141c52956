// Every test action of viem, and the public and wallet actions that need more than the basic methods.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { afterEach, beforeEach, test } from "node:test";
import { createTestClient, http, multicall3Abi, numberToHex, publicActions, testActions, walletActions } from "viem";
import { mnemonicToAccount } from "viem/accounts";
import { foundry } from "viem/chains";

const { RPC_URL, VIEM_MODE: mode } = process.env;
const called = new Set();
const base = createTestClient({ chain: foundry, mode, transport: http(RPC_URL), pollingInterval: 20, cacheTime: 0 });
const client = new Proxy(base.extend(publicActions).extend(walletActions), {
  get: (target, name) => (called.add(name), target[name]),
});
const { abi, bytecode } = JSON.parse(readFileSync("artifacts/contracts/Vault.sol/Token.json"));
const [account, other] = await client.getAddresses();
const local = mnemonicToAccount(`${"test ".repeat(11)}junk`, { addressIndex: 2 });
const address = `0x${"99".repeat(20)}`;
const MULTICALL3 = "0xca11bde05977b3631167028862be2a173976ca11";
const pay = (fields) => client.sendTransaction({ account, to: address, value: 1n, ...fields });
const latest = async () => (await client.getBlock()).timestamp;
const mined = async (hash) => client.waitForTransactionReceipt({ hash: await hash });

async function token() {
  return (await mined(client.deployContract({ account, abi, bytecode }))).contractAddress;
}

let id;
beforeEach(async () => void (id = await client.snapshot()));
afterEach(async () => {
  await client.dropAllTransactions();
  await client.setAutomine(true);
  await client.revert({ id });
});

test("the receipt exists when sending returns", async () => {
  for (let count = 1n; count <= 50n; count++) {
    assert.equal((await client.getTransactionReceipt({ hash: await pay() })).status, "success");
    assert.equal(await client.getBalance({ address }), count);
  }
});

test("editing accounts", async () => {
  await client.setBalance({ address, value: 5n });
  await client.addBalance({ address, value: 2n });
  await client.setNonce({ address, nonce: 3 });
  await client.setCode({ address, bytecode: "0x6000" });
  await client.setStorageAt({ address, index: 1, value: numberToHex(9, { size: 32 }) });
  assert.equal(await client.getBalance({ address }), 7n);
  assert.equal(await client.getTransactionCount({ address }), 3);
  assert.equal(await client.getCode({ address }), "0x6000");
  assert.equal(BigInt(await client.getStorageAt({ address, slot: "0x1" })), 9n);
});

test("tokens", async () => {
  const at = await token();
  await client.dealErc20({ address, token: at, amount: 12n });
  await client.setErc20Allowance({ owner: address, spender: other, token: at, amount: 13n });
  assert.equal(await client.readContract({ address: at, abi, functionName: "balanceOf", args: [address] }), 12n);
  assert.equal(await client.readContract({ address: at, abi, functionName: "allowance", args: [address, other] }), 13n);
});

test("impersonation", async () => {
  const send = () => mined(pay({ account: address, to: other }));
  await client.setBalance({ address, value: 10n ** 18n });
  await client.impersonateAccount({ address });
  assert.equal((await send()).from, address);
  await client.stopImpersonatingAccount({ address });
  await assert.rejects(send());
  await client.setAutoImpersonate(true);
  await send();
  await client.setAutoImpersonate(false);
  await mined(client.sendUnsignedTransaction({ from: address, to: other }));
  assert.equal(await client.getTransactionCount({ address }), 3);
});

test("time", async () => {
  await client.mine({ blocks: 100 });
  const start = await latest();
  await client.increaseTime({ seconds: 600 });
  await client.mine({ blocks: 1 });
  assert.ok((await latest()) >= start + 600n);
  await client.setNextBlockTimestamp({ timestamp: start + 9_000n });
  await client.mine({ blocks: 1 });
  assert.equal(await latest(), start + 9_000n);
  await client.setTime({ timestamp: start + 99_000n });
  await client.mine({ blocks: 3, interval: 1_000 });
  assert.equal(((await latest()) - start) / 1_000n, 102n);
});

test("a fixed interval between timestamps", async () => {
  await client.setBlockTimestampInterval({ interval: 7 });
  const start = await latest();
  await client.mine({ blocks: 3 });
  await client.removeBlockTimestampInterval();
  assert.equal(await latest(), start + 21n);
});

test("the fields of the next block", async () => {
  await client.setCoinbase({ address });
  await client.setBlockGasLimit({ gasLimit: 20_000_000n });
  await client.setNextBlockBaseFeePerGas({ baseFeePerGas: 777n });
  await client.setLoggingEnabled(false);
  await client.mine({ blocks: 1 });
  const { miner, gasLimit, baseFeePerGas } = await client.getBlock();
  await client.setCoinbase({ address: other });
  assert.deepEqual([miner, gasLimit, baseFeePerGas], [address, 20_000_000n, 777n]);
  await assert.rejects(client.setMinGasPrice({ gasPrice: 1n }), /EIP-1559/);
});

test("the mempool", async () => {
  await client.setAutomine(false);
  assert.equal(await client.getAutomine(), false);
  const nonce = await client.getTransactionCount({ address: account });
  const hash = await pay();
  await pay({ nonce: nonce + 5 });
  await pay({ account: other });
  assert.deepEqual(await client.getTxpoolStatus(), { pending: 2, queued: 1 });
  assert.equal((await client.getTxpoolContent()).pending[account.toLowerCase()][nonce].hash, hash);
  assert.match((await client.inspectTxpool()).queued[account.toLowerCase()][nonce + 5], /: 1 wei \+ 21000 gas/);
  assert.equal((await client.getBlock({ blockTag: "pending" })).transactions.length, 2);
  await client.dropTransaction({ hash });
  await client.removePoolTransactions({ address: other });
  assert.deepEqual(await client.getTxpoolStatus(), { pending: 0, queued: 1 });
});

test("interval mining", async () => {
  // In Hardhat's mode viem sends milliseconds, which anvil also takes as seconds.
  await client.setIntervalMining({ interval: mode === "hardhat" ? 0.001 : 1 });
  assert.equal(await client.getIntervalMining(), 1);
  assert.equal((await mined(pay())).status, "success");
});

test("reorg", async () => {
  await client.mine({ blocks: 3 });
  const before = await client.getBlock();
  await client.reorg({ depth: 2, transactions: [{ block: 1, transaction: { from: account, to: address, value: 4n } }] });
  const after = await client.getBlock();
  assert.deepEqual([after.number, after.hash === before.hash], [before.number, false]);
  assert.equal(await client.getBalance({ address }), 4n);
});

test("rollback", async () => {
  const { blockNumber } = await mined(pay());
  await client.rollback({ depth: 1 });
  assert.deepEqual([await client.getBlockNumber(), await client.getBalance({ address })], [blockNumber - 1n, 0n]);
});

test("setChainId", async () => {
  await client.setChainId({ chainId: 5 });
  const changed = await client.getChainId();
  await client.setChainId({ chainId: foundry.id });
  assert.equal(changed, 5);
});

test("simulateCalls", async () => {
  const to = await token();
  const calls = [5n, 10n ** 9n].map((amount) => ({ to, abi, functionName: "transfer", args: [address, amount] }));
  const read = { to, abi, functionName: "balanceOf", args: [address] };
  const { results } = await client.simulateCalls({ account, calls: [...calls, read] });
  assert.deepEqual(results.map(({ status }) => status), ["success", "failure", "success"]);
  assert.deepEqual([results[0].logs.length, results[2].result], [1, 5n]);
});

test("filling, signing and sending with a local account", async () => {
  const { transaction } = await client.fillTransaction({ account: local, to: address, value: 3n });
  assert.equal(transaction.gas, 21_000n);
  assert.equal((await client.sendTransactionSync({ account: local, to: address, value: 3n })).status, "success");
});

test("multicall", async () => {
  const contracts = [
    { address: await token(), abi, functionName: "balanceOf", args: [account] },
    { address: MULTICALL3, abi: multicall3Abi, functionName: "getEthBalance", args: [address] },
  ];
  contracts.push({ ...contracts[0], functionName: "transfer", args: [address, 1n] });
  const results = await client.multicall({ contracts, multicallAddress: MULTICALL3 });
  assert.deepEqual(results.map(({ result, status }) => result ?? status), [1_000_000n, 0n, "failure"]);
  assert.match(results[2].error.message, /too few tokens/);
});

test("dumpState and loadState", async () => {
  await mined(pay({ value: 8n }));
  const state = await client.dumpState();
  await client.setBalance({ address, value: 0n });
  await client.loadState({ state });
  assert.equal(await client.getBalance({ address }), 8n);
});

test("reset to a fork", async () => {
  const { instanceId } = await client.getMetadata();
  await client.reset({ jsonRpcUrl: process.env.ORIGIN_URL, blockNumber: 2n });
  await client.setRpcUrl(process.env.ORIGIN_URL);
  const metadata = await client.getMetadata();
  assert.deepEqual([metadata.forkedNetwork.forkBlockNumber, metadata.instanceId === instanceId], [2n, false]);
  assert.equal(await client.getBalance({ address }), 2n);
  id = await client.snapshot();
});

test("every test action was called", () => {
  assert.deepEqual(Object.keys(testActions({ mode })(base)).filter((name) => !called.has(name)), []);
});
