// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.0;

IPortal constant PORTAL = IPortal(0x4E6f726961000000000000000000000000000010);

/// Data, computing, messages and tokens, at one address on Noria's main chain and on its children.
///
/// A `chain` is 0 for the main chain, or a child's number. It is not a chain id.
/// Inputs and answers have at most 1,024 bytes, messages 4,096 bytes, and callbacks 1,500,000 gas.
/// `to` and `refundTo` must not be zero. Payments get 2,300 gas, and a refused one waits for `collect`.
interface IPortal {
    /// Ask a website or a function. The answer arrives in a later transaction.
    /// The value is the most that the request may cost. The rest goes to `refundTo`.
    function ask(bytes32 source, bytes calldata input, uint256 callbackGas, address refundTo) external payable returns (bytes32 id);

    /// Call `handleMessage` of a contract on another chain. Messages can arrive late and in any order.
    /// The value pays for the delivery. It does not reach the recipient.
    function send(uint256 chain, address to, bytes calldata data, uint256 callbackGas) external payable returns (bytes32 id);

    /// Move an ERC-20 of the main chain to a child, or back. On the main chain, approve the amount first.
    /// The value pays for the delivery, which does not call the recipient.
    function sendToken(uint256 chain, address token, address to, uint256 amount) external payable returns (bytes32 id);

    /// The address that a token of the main chain has on this chain.
    function localToken(address mainToken) external view returns (address);

    /// End a request that got no answer in time. Any account can call this.
    function expire(bytes32 id) external;

    /// Pay `who` the refunds that it refused before. Any account can call this.
    function collect(address who) external;
}

/// Implement what you use. Each function must require `msg.sender == address(PORTAL)`.
interface IPortalClient {
    /// If `err` is empty, `answer` is a text, an encoded int256 or a function's result.
    function handleOracleFulfillment(bytes32 id, bytes calldata answer, bytes calldata err) external;

    /// Check `chain` AND `sender`. Anybody can start a child, and forge every sender on it.
    function handleMessage(uint256 chain, address sender, bytes calldata data) external;
}
