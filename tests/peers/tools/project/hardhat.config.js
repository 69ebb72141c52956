import ignition from "@nomicfoundation/hardhat-ignition";
import networkHelpers from "@nomicfoundation/hardhat-network-helpers";
import nodeTestRunner from "@nomicfoundation/hardhat-node-test-runner";
import viem from "@nomicfoundation/hardhat-viem";
import viemAssertions from "@nomicfoundation/hardhat-viem-assertions";
import { fileURLToPath } from "node:url";

export default {
  plugins: [ignition, networkHelpers, nodeTestRunner, viem, viemAssertions],
  solidity: { version: "0.8.39", path: fileURLToPath(import.meta.resolve("solc/soljson.js")) },
  networks: {
    dev: {
      type: "http",
      url: process.env.RPC_URL ?? "http://127.0.0.1:8545",
      accounts: process.env.PRIVATE_KEY ? [process.env.PRIVATE_KEY] : "remote",
    },
  },
};
