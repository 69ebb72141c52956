// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.30;

contract Token {
    mapping(address => uint256) public balanceOf;
    mapping(address => mapping(address => uint256)) public allowance;

    event Transfer(address indexed from, address indexed to, uint256 amount);

    constructor() { balanceOf[msg.sender] = 1_000_000; }

    function transfer(address to, uint256 amount) external {
        require(balanceOf[msg.sender] >= amount, "too few tokens");
        balanceOf[msg.sender] -= amount;
        balanceOf[to] += amount;
        emit Transfer(msg.sender, to, amount);
    }
}

contract Vault {
    uint256 public opens;
    address public owner;

    error Locked(uint256 opens);
    event Withdrawn(uint256 amount);

    constructor(uint256 delay) payable { (opens, owner) = (block.timestamp + delay, msg.sender); }

    function withdraw() external {
        require(block.timestamp >= opens, Locked(opens));
        emit Withdrawn(address(this).balance);
        (bool paid,) = owner.call{value: address(this).balance}("");
        require(paid);
    }
}
