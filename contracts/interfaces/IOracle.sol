// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.0;

IOracle constant ORACLE = IOracle(0x4E6F72696100000000000000000000000000000a);

/// Requests to Noria's panel of reporters.
interface IOracle {
    /// Send a request, such as `ask(WEATHER, "city=Berlin", 100_000)`. The value joins the caller's credit, which pays.
    function ask(bytes32 source, string calldata args, uint256 callbackGas) external payable returns (uint256 id);

    /// The credit that `ask` takes. In a transaction, pass `block.basefee`.
    function price(bytes32 source, uint256 callbackGas, uint256 baseFee) external view returns (uint256);

    /// End a request that got no answer in time.
    function expire(uint256 id) external;

    /// Add to an account's credit, or to a feed's money.
    function fund(address who) external payable;

    function credit(address who) external view returns (uint256);

    /// Withdraw all the caller's credit. A contract that never calls this can only spend its credit.
    function claim(address to) external;
}

interface IOracleClient {
    /// Must require `msg.sender == address(ORACLE)`. If `err` is empty, `answer` is a text or an encoded int256.
    function handleOracleFulfillment(bytes32 id, bytes calldata answer, bytes calldata err) external;
}
