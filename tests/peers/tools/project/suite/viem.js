// A benchmark: 100 tests with viem, each between a snapshot and a revert.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { afterEach, beforeEach, test } from "node:test";
import { createTestClient, getContract, http, publicActions, walletActions } from "viem";
import { foundry } from "viem/chains";

const account = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266";
const stranger = `0x${"99".repeat(20)}`;
const settings = { account, chain: foundry, mode: "anvil", transport: http(process.env.RPC_URL), pollingInterval: 1 };
const client = createTestClient(settings).extend(publicActions).extend(walletActions);

// anvil can answer before it has mined, so the tests ask until the receipt exists.
async function mined(sending) {
  const hash = await sending;
  for (;;) {
    const receipt = await client.request({ method: "eth_getTransactionReceipt", params: [hash] });
    if (receipt !== null) return receipt;
  }
}

async function deploy(name, fields) {
  const { abi, bytecode } = JSON.parse(readFileSync(`artifacts/contracts/Vault.sol/${name}.json`));
  const { contractAddress: address } = await mined(client.deployContract({ abi, bytecode, ...fields }));
  return getContract({ abi, address, client });
}

const token = await deploy("Token");
const vault = await deploy("Vault", { args: [86_400n], value: 5n });
let id;
beforeEach(async () => void (id = await client.snapshot()));
afterEach(() => client.revert({ id }));

for (let number = 1n; number <= 100n; number++) {
  test(`test ${number}`, async () => {
    await mined(token.write.transfer([stranger, number]));
    assert.equal(await token.read.balanceOf([stranger]), number);
    await assert.rejects(vault.simulate.withdraw(), /Locked/);
    await client.setBalance({ address: vault.address, value: number });
    await client.increaseTime({ seconds: 86_400 });
    assert.equal((await mined(vault.write.withdraw())).status, "0x1");
    assert.equal(await client.getBalance({ address: vault.address }), 0n);
  });
}
