// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.0;

/// A feed, or its mirror on a child chain.
interface AggregatorV3Interface {
    /// Reverts if the value is too old. Both times say when the signers saw it.
    function latestRoundData()
        external
        view
        returns (uint80 round, int256 answer, uint256 startedAt, uint256 updatedAt, uint80 answeredInRound);

    /// A round of any age.
    function getRoundData(uint80 number)
        external
        view
        returns (uint80 round, int256 answer, uint256 startedAt, uint256 updatedAt, uint80 answeredInRound);

    function decimals() external view returns (uint8);

    function description() external view returns (string memory);

    function version() external view returns (uint256);
}
