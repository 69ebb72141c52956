// The insurer on `noria dev --oracle`, with viem. No test waits: a send returns after the answers.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { afterEach, beforeEach, test } from "node:test";
import solc from "solc";
import { createTestClient, getContract, http, parseEther, publicActions, toHex, walletActions } from "viem";
import { foundry } from "viem/chains";

const { RPC_URL, RAIN, MODEL } = process.env;
const read = (file) => readFileSync(`insurer/${file}`, "utf8");
const files = ["Insurer.sol", "Dollar.sol", "interfaces/IPortal.sol"];
const sources = Object.fromEntries(files.map((file) => [file, { content: read(file) }]));
const settings = {
  evmVersion: "cancun",
  optimizer: { enabled: true, runs: 200 },
  metadata: { appendCBOR: false },
  outputSelection: { "*": { "*": ["abi", "evm.bytecode.object"] } },
};
const { contracts } = JSON.parse(solc.compile(JSON.stringify({ language: "Solidity", sources, settings })));
const built = (name) => contracts[`${name}.sol`][name];

const account = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266";
const farmer = `0x${"99".repeat(20)}`;
const budget = parseEther("1");
const client = createTestClient({ account, chain: foundry, mode: "anvil", transport: http(RPC_URL), cacheTime: 0 })
  .extend(publicActions)
  .extend(walletActions);

async function deploy(name, args) {
  const { abi, evm } = built(name);
  const hash = await client.deployContract({ abi, bytecode: `0x${evm.bytecode.object}`, args });
  return getContract({ abi, address: (await client.getTransactionReceipt({ hash })).contractAddress, client });
}

const dollar = await deploy("Dollar");
const insurer = await deploy("Insurer", [dollar.address, RAIN, MODEL, budget]);
await dollar.write.transfer([insurer.address, 1_000n]);
await insurer.write.cover([farmer, 1_000n, "city=Leeds&month=2026-06", "wheat", 0n]);
const settle = () => insurer.write.settle([0n], { value: 2n * budget });
const fix = (...params) => client.request({ method: "noria_setAnswer", params });

let id;
beforeEach(async () => void (id = await client.snapshot()));
afterEach(() => client.revert({ id }));

test("the example's bytecode is that of its sources", () => {
  for (const name of ["Insurer", "Dollar"]) assert.equal(read(`${name}.hex`).trim(), `0x${built(name).evm.bytecode.object}`);
});

test("the website and the model pay the farmer", async () => {
  await settle();
  assert.equal(await dollar.read.balanceOf([farmer]), 650n);
});

test("after an error, a second request settles the policy", async () => {
  await fix(RAIN, null, null, toHex("the site is down"));
  await settle();
  const [failed] = await insurer.getEvents.Failed({}, { fromBlock: 0n });
  assert.equal(failed.args.err, toHex("the site is down"));
  await fix(RAIN, toHex("city=Leeds&month=2026-06"), toHex(54, { size: 32 }), "0x");
  await settle();
  assert.equal(await dollar.read.balanceOf([farmer]), 100n);
});
