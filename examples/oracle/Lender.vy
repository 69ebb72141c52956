# pragma version 0.4.3
"""
@title Lender
@notice Values collateral with a feed, through Chainlink's interface.
"""

interface Feed:
    def decimals() -> uint8: view
    def latestRoundData() -> (uint80, int256, uint256, uint256, uint80): view

FEED: immutable(Feed)
LOAN_PERCENT: constant(uint256) = 75


@deploy
def __init__(feed: Feed):
    FEED = feed


@external
@view
def loan_limit(coins: uint256) -> uint256:
    """
    @notice The whole dollars that these coins secure. The feed reverts if its price is too old.
    """
    latest: (uint80, int256, uint256, uint256, uint80) = staticcall FEED.latestRoundData()
    assert latest[1] > 0, "Lender: the price is not positive"
    unit: uint256 = 10 ** convert(staticcall FEED.decimals(), uint256)
    return coins * convert(latest[1], uint256) * LOAN_PERCENT // (100 * unit)
