// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.30;

import {Token, Vault} from "../contracts/Vault.sol";

interface Vm {
    function startBroadcast() external;
}

contract Deploy {
    function run() external {
        Vm(address(uint160(uint256(keccak256("hevm cheat code"))))).startBroadcast();
        Vault vault = new Vault{salt: bytes32(uint256(1))}(60);
        new Token().transfer(address(vault), 7);
    }
}
