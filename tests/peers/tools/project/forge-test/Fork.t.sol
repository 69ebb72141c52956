// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.30;

import {Token} from "../contracts/Vault.sol";

interface Vm {
    function envAddress(string calldata name) external view returns (address);
    function prank(address sender) external;
}

contract ForkTest {
    Vm constant VM = Vm(address(uint160(uint256(keccak256("hevm cheat code")))));

    function testTheVaultHasTheDeployedTokens() external {
        (Token token, address vault) = (Token(VM.envAddress("TOKEN")), VM.envAddress("VAULT"));
        VM.prank(vault);
        token.transfer(address(this), 3);
        require(token.balanceOf(vault) == 4);
    }
}
