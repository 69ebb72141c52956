// Every helper of hardhat-network-helpers, and the assertions of hardhat-viem.
import { network } from "hardhat";
import assert from "node:assert/strict";
import { after, afterEach, beforeEach, test } from "node:test";
import { getAddress } from "viem";

const connection = await network.create("dev");
const { viem, networkHelpers: helpers, provider } = connection;
const { time } = helpers;
const reader = await viem.getPublicClient();
const [owner, other] = await viem.getWalletClients();
const STRANGER = getAddress(`0x${"99".repeat(20)}`);
const DAY = 86_400;
// anvil can answer before it has mined.
const mined = async (hash) => reader.waitForTransactionReceipt({ hash: await hash });
const called = new Set();

for (const [prefix, object] of [["", helpers], ["time.", time]]) {
  for (const name of Object.keys(object).filter((name) => typeof object[name] === "function")) {
    const original = object[name];
    object[name] = (...values) => (called.add(prefix + name), original(...values));
  }
}

async function deployed() {
  return { token: await viem.deployContract("Token"), vault: await viem.deployContract("Vault", [DAY], { value: 5n }) };
}

let snapshot;
beforeEach(async () => void (snapshot = await helpers.takeSnapshot()));
afterEach(async () => (await snapshot.restore(), helpers.clearSnapshots()));
after(() => connection.close());

test("loadFixture restores state and time", async () => {
  const { token } = await helpers.loadFixture(deployed);
  const start = await time.latest();
  await mined(token.write.transfer([STRANGER, 5n]));
  await time.increase(365 * DAY);
  await helpers.setBalance(STRANGER, 1);
  await helpers.loadFixture(deployed);
  await helpers.mine();
  assert.equal(await token.read.balanceOf([STRANGER]), 0n);
  assert.equal(await reader.getBalance({ address: STRANGER }), 0n);
  assert.ok((await time.latest()) - start < DAY);
});

test("mine and mineUpTo", async () => {
  const [number, start] = [await time.latestBlock(), await time.increase(DAY)];
  await helpers.mine(300, { interval: 15 });
  assert.equal(await time.latestBlock(), number + 301);
  assert.ok((await time.latest()) - start >= 299 * 15);
  await helpers.mineUpTo(number + 400);
  assert.equal(await time.latestBlock(), number + 400);
});

test("time.increase and time.increaseTo", async () => {
  const start = await time.latest();
  assert.equal(await time.increase(time.duration.hours(1)), start + 3_600);
  assert.equal(await time.increase(0), start + 3_600);
  await time.increaseTo(start + DAY);
  assert.equal(await time.latest(), start + DAY);
});

test("a time lock opens with the next block's timestamp", async () => {
  const { vault } = await deployed();
  const opens = await vault.read.opens();
  await viem.assertions.revertWithCustomErrorWithArgs(vault.write.withdraw(), vault, "Locked", [opens]);
  await time.setNextBlockTimestamp(opens);
  await viem.assertions.emitWithArgs(vault.write.withdraw(), vault, "Withdrawn", [5n]);
  assert.equal(BigInt(await time.latest()), opens);
});

test("reasons and changes of balances", async () => {
  const { token } = await deployed();
  await viem.assertions.revertWith(token.write.transfer([STRANGER, 1n], { account: other.account }), "too few tokens");
  const paid = owner.sendTransaction({ to: STRANGER, value: 9n });
  await viem.assertions.balancesHaveChanged(paid, [{ address: STRANGER, amount: 9n }]);
});

test("editing accounts", async () => {
  await helpers.setBalance(STRANGER, 10n ** 30n);
  await helpers.setNonce(STRANGER, 7);
  await helpers.setCode(STRANGER, "0x6000");
  await helpers.setStorageAt(STRANGER, 3, 255);
  assert.equal(await reader.getBalance({ address: STRANGER }), 10n ** 30n);
  assert.equal(await reader.getTransactionCount({ address: STRANGER }), 7);
  assert.equal(await reader.getCode({ address: STRANGER }), "0x6000");
  assert.equal(BigInt(await helpers.getStorageAt(STRANGER, 3)), 255n);
});

test("impersonating a contract", async () => {
  const { token, vault } = await deployed();
  await mined(token.write.transfer([vault.address, 5n]));
  await helpers.setBalance(vault.address, 10n ** 18n);
  await helpers.impersonateAccount(vault.address);
  await mined(token.write.transfer([STRANGER, 2n], { account: vault.address }));
  await helpers.stopImpersonatingAccount(vault.address);
  await assert.rejects(token.write.transfer([STRANGER, 2n], { account: vault.address }));
  assert.equal(await token.read.balanceOf([STRANGER]), 2n);
});

test("the fields of the next block", async () => {
  await helpers.setCoinbase(STRANGER);
  await helpers.setBlockGasLimit(20_000_000);
  await helpers.setNextBlockBaseFeePerGas(12_345);
  await helpers.mine();
  const { miner, gasLimit, baseFeePerGas } = await reader.getBlock();
  assert.deepEqual([getAddress(miner), gasLimit, baseFeePerGas], [STRANGER, 20_000_000n, 12_345n]);
});

test("setPrevRandao", async () => {
  await helpers.setPrevRandao(42);
  await helpers.mine();
  assert.equal(BigInt((await reader.getBlock()).mixHash), 42n);
});

test("dropTransaction", async (context) => {
  await provider.request({ method: "evm_setAutomine", params: [false] });
  context.after(() => provider.request({ method: "evm_setAutomine", params: [true] }));
  const hash = await owner.sendTransaction({ to: STRANGER });
  assert.deepEqual([await helpers.dropTransaction(hash), await helpers.dropTransaction(hash)], [true, false]);
});

test("every helper was called", () => {
  const names = (prefix, object) => Object.keys(object).filter((name) => typeof object[name] === "function").map((name) => prefix + name);
  const all = [...names("", helpers), ...names("time.", time)];
  assert.ok(all.length > 15);
  assert.deepEqual(all.filter((name) => !called.has(name)), []);
});
