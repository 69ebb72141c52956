"""Generated programs show the same with joined calls as with single ones, on a real node."""

from functools import partial

import pytest

from noria import NativeExecutor
from noria.client.receipt_files import verify_receipt
from tests.native.joining.comparison import compare
from tests.native.joining.programs import generate
from tests.native.joining.settings import calls_seem_short as calls_seem_short
from tests.native.joining.settings import one_miner

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]

ON_MINERS = partial(NativeExecutor, "2000 NOR")


def compare_with_bills(seed, folder, **options):
    program = generate(seed, **options)
    runs = compare(program, ON_MINERS, folder, is_ordered=False)
    for seen in runs:
        costs = [future.cost for future in seen.futures.values() if future.settled is not None]
        assert 0 < sum(costs) <= int(seen.stats.spent)
    return runs


@pytest.mark.soak
@pytest.mark.parametrize("seeds", [range(3), range(3, 12)], ids=str)
def test_a_miner_shows_no_difference(seeds, tmp_path):
    with one_miner(tmp_path):
        for seed in seeds:
            _, joined = compare_with_bills(seed, tmp_path / "project")
            assert joined.shared_calls >= 10


def test_the_costs_of_the_futures_add_up_to_the_bill(tmp_path):
    """A map's calls and cancelled ones show no cost, so the program has neither."""
    with one_miner(tmp_path):
        runs = compare_with_bills(0, tmp_path / "project", is_itemised=True)
    for seen in runs:
        assert sum(future.cost for future in seen.futures.values()) == int(seen.stats.spent)
        assert sum(future.fuel for future in seen.futures.values()) == seen.stats.fuel
        receipts = [future.receipt for future in seen.futures.values()]
        assert all(verify_receipt(receipt.encode()).replicas for receipt in receipts)
        assert sum(receipt.cost for receipt in receipts) == int(seen.stats.spent)
    assert runs[1].shared_calls >= 10
