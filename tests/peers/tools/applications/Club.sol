// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.30;

// OpenZeppelin's votes and Governor are abstract, so its package has no bytecode for them.
import {Governor} from "@openzeppelin/contracts/governance/Governor.sol";
import {GovernorCountingSimple} from "@openzeppelin/contracts/governance/extensions/GovernorCountingSimple.sol";
import {GovernorVotes} from "@openzeppelin/contracts/governance/extensions/GovernorVotes.sol";
import {ERC20} from "@openzeppelin/contracts/token/ERC20/ERC20.sol";
import {ERC20Votes} from "@openzeppelin/contracts/token/ERC20/extensions/ERC20Votes.sol";
import {EIP712} from "@openzeppelin/contracts/utils/cryptography/EIP712.sol";

contract Share is ERC20Votes {
    constructor() ERC20("Share", "SHR") EIP712("Share", "1") { mint(msg.sender); }

    function mint(address to) public { _mint(to, 1e27); }
}

contract Club is GovernorCountingSimple, GovernorVotes {
    constructor(Share share) Governor("Club") GovernorVotes(share) {}

    function votingDelay() public pure override returns (uint256) { return 1; }
    function votingPeriod() public pure override returns (uint256) { return 20; }
    function quorum(uint256) public pure override returns (uint256) { return 1; }
}
