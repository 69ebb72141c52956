// A benchmark: 100 tests with Hardhat, each starting from a fixture.
import { network } from "hardhat";
import assert from "node:assert/strict";
import { after, test } from "node:test";

const connection = await network.create("dev");
const { viem, networkHelpers: helpers, provider } = connection;
const stranger = `0x${"99".repeat(20)}`;
after(() => connection.close());

// anvil can answer before it has mined, so the tests ask until the receipt exists.
async function mined(sending) {
  const params = [await sending];
  for (;;) {
    const receipt = await provider.request({ method: "eth_getTransactionReceipt", params });
    if (receipt !== null) return receipt;
  }
}

async function deployed() {
  return { token: await viem.deployContract("Token"), vault: await viem.deployContract("Vault", [86_400n]) };
}

for (let number = 1n; number <= 100n; number++) {
  test(`test ${number}`, async () => {
    const { token, vault } = await helpers.loadFixture(deployed);
    await mined(token.write.transfer([stranger, number]));
    assert.equal(await token.read.balanceOf([stranger]), number);
    await viem.assertions.revertWithCustomError(vault.write.withdraw(), vault, "Locked");
    await helpers.setBalance(vault.address, number);
    await helpers.time.increase(86_400);
    assert.equal((await mined(vault.write.withdraw())).status, "0x1");
  });
}
