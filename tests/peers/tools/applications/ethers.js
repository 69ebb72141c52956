// ethers moves votes, and waits for a second confirmation on a chain that nobody else uses.
import assert from "node:assert/strict";
import { ContractFactory, JsonRpcProvider, NonceManager, Wallet } from "ethers";
import { OTHER, account, compiled } from "./wallet.js";

const provider = new JsonRpcProvider(process.env.RPC_URL);
// ethers keeps a nonce for 250 ms, which is too long for any chain that mines at once, anvil included.
const signer = new NonceManager(new Wallet(process.env.PRIVATE_KEY, provider));
const { abi, bytecode } = compiled("Share");
const share = await new ContractFactory(abi, bytecode, signer).deploy();
await share.waitForDeployment();
await (await share.delegate(account.address)).wait();
for (const amount of [1, 2]) await (await share.transfer(OTHER, amount)).wait();

const last = await share.transfer(OTHER, 4);
await last.wait();
const isDevelopment = (await provider.listAccounts()).length > 0;
if (isDevelopment) await provider.send("evm_mine", []);
await last.wait(2, 60_000);
assert.equal(await share.balanceOf(OTHER), 7n);
provider.destroy();
