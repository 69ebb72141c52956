// Prints the runtime code of Multicall3. Run it in the folder that holds the pinned compiler: `make multicall`.
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";

const solc = createRequire(`${process.cwd()}/`)("solc");
const content = readFileSync(new URL("Multicall3.sol", import.meta.url), "utf8");
const settings = {
  evmVersion: "cancun",
  optimizer: { enabled: true, runs: 1_000_000 },
  metadata: { appendCBOR: false },
  outputSelection: { "*": { "*": ["evm.deployedBytecode.object"] } },
};
const input = { language: "Solidity", sources: { "Multicall3.sol": { content } }, settings };
const { errors = [], contracts } = JSON.parse(solc.compile(JSON.stringify(input)));
if (errors.length > 0) {
  for (const error of errors) console.error(error.formattedMessage);
  process.exit(1);
}
console.log(contracts["Multicall3.sol"].Multicall3.evm.deployedBytecode.object);
