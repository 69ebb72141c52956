import { buildModule } from "@nomicfoundation/hardhat-ignition/modules";

export default buildModule("Both", (module) => {
  const token = module.contract("Token");
  const vault = module.contract("Vault", [60], { value: 5n, after: [token] });
  module.call(token, "transfer", [vault, 7]);
  return { token, vault };
});
