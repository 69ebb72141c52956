// A wallet that leaves gas, fees and nonces to viem and the node.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createWalletClient, getContract, http, publicActions } from "viem";
import { privateKeyToAccount } from "viem/accounts";

export const ROUNDS = BigInt(process.env.ROUNDS);
export const OTHER = `0x${"99".repeat(20)}`;
export const account = privateKeyToAccount(process.env.PRIVATE_KEY);
// Fast polling is the harder case: the next estimate finds the previous transaction in the head block.
export const client = createWalletClient({ account, transport: http(process.env.RPC_URL), pollingInterval: 100 })
  .extend(publicActions);

export const published = (path) => JSON.parse(readFileSync(`node_modules/${path}.json`));
export const at = ({ abi }, address) => getContract({ abi, address, client });

export function compiled(name) {
  const { abi, bytecode } = JSON.parse(readFileSync(`applications/out/Club.sol/${name}.json`));
  return { abi, bytecode: bytecode.object };
}

export async function mined(sending) {
  const receipt = await client.waitForTransactionReceipt({ hash: await sending });
  assert.equal(receipt.status, "success", `failed in block ${receipt.blockNumber} after ${receipt.gasUsed} gas`);
  return receipt;
}

export async function deploy({ abi, bytecode }, ...args) {
  const { contractAddress } = await mined(client.deployContract({ abi, bytecode, args }));
  return at({ abi }, contractAddress);
}

// viem's errors repeat the whole request, which would bury the node's reason.
process.on("uncaughtException", (error) => {
  console.error(error.details ?? error);
  process.exit(1);
});
