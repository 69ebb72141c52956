"""A founder finds the admitted accounts on the chain alone."""

from noria.account.providers.node_errors import CallFailed
from noria.bindings import member_search
from noria.bindings.member_search import find_members
from noria.bindings.members import VOUCH_GAS
from noria.execution.contract import Members
from noria.execution.spec.forks import FORKS_AT_GENESIS
from tests.contracts.market import REQUESTER, STRANGER, Market, market_spec
from tests.contracts.network import _with_forks, address
from tests.market.chains import EngineAccess


async def test_wallets_are_found_by_their_jobs_once_the_logs_are_gone(tmp_path, monkeypatch):
    market = Market.start(tmp_path, _with_forks(market_spec(), FORKS_AT_GENESIS))
    access = EngineAccess(market)
    user, idle = address(REQUESTER), b"i" * 20
    for founder, account, yes in ((0, user, True), (1, idle, True), (0, address(STRANGER), False)):
        market.network.send_data(
            founder, Members.address, Members.encode("vouch", account, yes), gas=VOUCH_GAS
        )
    for requester in (REQUESTER, STRANGER):
        market.open(requester=requester, named=[3], replicas=1)

    async def wallets(*known):
        found = await find_members(access, known)
        assert found.roles[address(0)] == "founder"
        return [account for account, role in found.roles.items() if role == "wallet"], found.gap

    async def pruned(*_):
        raise CallFailed("eth_getLogs", 4444, "this node keeps blocks from 999", None)

    assert await wallets() == ([user, idle], "")
    access.logs = pruned
    monkeypatch.setattr(member_search, "READS", 1)
    found, gap = await wallets()
    assert found == [user]
    assert gap.endswith("may lack wallets that have opened no job")
    monkeypatch.setattr(member_search, "SEARCH_SECONDS", 0)
    assert await wallets(idle) == ([idle], f"{gap} after job 2")
