// Deploys the pool with ethers, stakes 6 NOR, gives 2 NOR of it to a friend and prints the pool's address.
const [library, url, secret, code, friend] = process.argv.slice(2);
const { ContractFactory, JsonRpcProvider, NonceManager, Wallet, parseEther } = require(library);

async function main() {
  const provider = new JsonRpcProvider(url);
  const wallet = new NonceManager(new Wallet(secret, provider));
  const abi = ["function stake() payable", "function give(address, uint256)"];
  const pool = await new ContractFactory(abi, code, wallet).deploy();
  await pool.waitForDeployment();
  await (await pool.stake({ value: parseEther("6") })).wait();
  await (await pool.give(friend, parseEther("2"))).wait();
  console.log(pool.target);
}

main().then(() => process.exit(0));
