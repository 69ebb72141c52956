// A pool of Uniswap v3 writes an observation at the first swap of each second that moves its tick.
import assert from "node:assert/strict";
import { maxUint256, zeroAddress } from "viem";
import { ROUNDS, account, at, client, compiled, deploy, mined, published } from "./wallet.js";

const uniswap = (part, name) => published(`@uniswap/v3-${part}/artifacts/contracts/${name}.sol/${name}`);
const tokens = [await deploy(compiled("Share")), await deploy(compiled("Share"))];
const [token0, token1] = tokens.map(({ address }) => address).sort();
const factory = await deploy(uniswap("core", "UniswapV3Factory"));
const router = await deploy(uniswap("periphery", "SwapRouter"), factory.address, zeroAddress);
const positions = await deploy(uniswap("periphery", "NonfungiblePositionManager"), factory.address, zeroAddress, zeroAddress);
for (const token of tokens) {
  for (const { address } of [router, positions]) await mined(token.write.approve([address, maxUint256]));
}

const terms = { fee: 3_000, recipient: account.address, deadline: (await client.getBlock()).timestamp + 86_400n };
const amounts = { amount0Desired: 10n ** 21n, amount1Desired: 10n ** 21n, amount0Min: 0n, amount1Min: 0n };
await mined(positions.write.createAndInitializePoolIfNecessary([token0, token1, terms.fee, 2n ** 96n]));
await mined(positions.write.mint([{ token0, token1, tickLower: -6_000, tickUpper: 6_000, ...amounts, ...terms }]));
const pool = at(uniswap("core", "UniswapV3Pool"), await factory.read.getPool([token0, token1, terms.fee]));
const { blockNumber: fromBlock } = await mined(pool.write.increaseObservationCardinalityNext([8]));

const swap = { amountIn: 10n ** 19n, amountOutMinimum: 1n, sqrtPriceLimitX96: 0n, ...terms };
for (let round = 0n; round < ROUNDS; round++) {
  const [tokenIn, tokenOut] = round % 2n ? [token0, token1] : [token1, token0];
  await mined(router.write.exactInputSingle([{ tokenIn, tokenOut, ...swap }]));
}
assert.equal((await pool.getEvents.Swap({}, { fromBlock })).length, Number(ROUNDS));
