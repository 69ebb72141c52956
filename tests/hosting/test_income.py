"""A miner's earnings include what it collects as a host."""

from types import SimpleNamespace

import pytest

from noria.cli.mining.miner import describe_earnings
from noria.market.miner.payment import days
from noria.market.miner.payment.earnings import report
from noria.market.miner.storage.journal import open_journal
from noria.node.services import market_view
from noria.node.services.block_income import count_blocks
from noria.primitives.formatting import short_amount
from tests.hosting.chain import PRICE, hosting_chain


def finalized(chain):
    """Present every block as final, and without a body, so that none earns a reward."""
    engine = chain.chain.engine

    def final_range(first, count):
        heights = range(first, engine.head.number + 1)[:count]
        return [
            SimpleNamespace(height=each, payload=engine.canonical_hash(each), root=b"") for each in heights
        ]

    store = SimpleNamespace(final_range=final_range, body=lambda root: None)
    return SimpleNamespace(execution=chain.chain, store=store)


@pytest.mark.slow
async def test_earnings_hold_exactly_what_a_host_gained(tmp_path):
    async with hosting_chain(tmp_path) as chain:
        app = await chain.open(price=PRICE + 1)
        (host, other, _), gained = app.hosts, 0
        journal = await open_journal(tmp_path / "journal", bytes(32), host)
        try:
            await journal.write(days.set_counted_height(0))
            # The fee of each payment is rounded down, so the fee of their sum would be larger.
            for fuel in 19, 38:
                await chain.advance(3600)
                await chain.send(chain.miners[other], chain.collect_call(app, fuel))
                before = await chain.access.balance(host)
                result = await chain.send(chain.miners[host], chain.collect_call(app, fuel))
                gained += await chain.access.balance(host) - before + result.fee
                await count_blocks(finalized(chain), journal, host)

            async def earnings(limit):
                return report([], {}, await journal.totals())

            market = SimpleNamespace(earnings=earnings, hosting_income=journal.hosting_income)
            found = await market_view.earnings(SimpleNamespace(market=market), 1)
        finally:
            await journal.close()
    assert int(found["totals"]["hostingWei"]) == gained > 0
    assert found["totals"]["earnedWei"] == found["totals"]["paidWei"] == "0"
    assert f"hosting: {short_amount(gained)} collected" in describe_earnings(found, has_bond=True)
