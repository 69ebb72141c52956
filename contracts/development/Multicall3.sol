// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.30;

/// @notice Noria's implementation of the Multicall3 interface, which `noria dev` has at the usual address.
/// @dev Written in Solidity, because Vyper would put fixed bounds on the number and the size of the calls.
contract Multicall3 {
    struct Call { address target; bytes data; }
    struct OptionalCall { address target; bool mayFail; bytes data; }
    struct PaidCall { address target; bool mayFail; uint256 value; bytes data; }
    struct Result { bool success; bytes output; }

    function aggregate(Call[] calldata calls) external payable returns (uint256, bytes[] memory outputs) {
        outputs = new bytes[](calls.length);
        for (uint256 i; i < calls.length; ++i) {
            outputs[i] = run(calls[i].target, 0, calls[i].data, false).output;
        }
        return (block.number, outputs);
    }

    function tryAggregate(bool allMustSucceed, Call[] calldata calls) public payable returns (Result[] memory results) {
        results = new Result[](calls.length);
        for (uint256 i; i < calls.length; ++i) {
            results[i] = run(calls[i].target, 0, calls[i].data, !allMustSucceed);
        }
    }

    function tryBlockAndAggregate(bool allMustSucceed, Call[] calldata calls)
        public payable returns (uint256, bytes32, Result[] memory)
    {
        return (block.number, blockhash(block.number), tryAggregate(allMustSucceed, calls));
    }

    function blockAndAggregate(Call[] calldata calls) external payable returns (uint256, bytes32, Result[] memory) {
        return tryBlockAndAggregate(true, calls);
    }

    function aggregate3(OptionalCall[] calldata calls) external payable returns (Result[] memory results) {
        results = new Result[](calls.length);
        for (uint256 i; i < calls.length; ++i) {
            results[i] = run(calls[i].target, 0, calls[i].data, calls[i].mayFail);
        }
    }

    function aggregate3Value(PaidCall[] calldata calls) external payable returns (Result[] memory results) {
        results = new Result[](calls.length);
        uint256 total;
        for (uint256 i; i < calls.length; ++i) {
            total += calls[i].value;
            results[i] = run(calls[i].target, calls[i].value, calls[i].data, calls[i].mayFail);
        }
        require(total == msg.value, "Multicall3: value mismatch");
    }

    function getBasefee() external view returns (uint256) { return block.basefee; }
    function getBlockHash(uint256 number) external view returns (bytes32) { return blockhash(number); }
    function getBlockNumber() external view returns (uint256) { return block.number; }
    function getChainId() external view returns (uint256) { return block.chainid; }
    function getCurrentBlockCoinbase() external view returns (address) { return block.coinbase; }
    function getCurrentBlockDifficulty() external view returns (uint256) { return block.prevrandao; }
    function getCurrentBlockGasLimit() external view returns (uint256) { return block.gaslimit; }
    function getCurrentBlockTimestamp() external view returns (uint256) { return block.timestamp; }
    function getEthBalance(address account) external view returns (uint256) { return account.balance; }
    function getLastBlockHash() external view returns (bytes32) {
        return block.number == 0 ? bytes32(0) : blockhash(block.number - 1);
    }

    function run(address target, uint256 value, bytes calldata data, bool mayFail) private returns (Result memory) {
        (bool success, bytes memory output) = target.call{value: value}(data);
        require(success || mayFail, "Multicall3: call failed");
        return Result(success, output);
    }
}
