"""A new lease keeps the earlier terms where it can, and goes to other miners only if the owner agrees."""

from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from noria.hosting.client import hosted_app, lease
from noria.hosting.client.hosted_app import HostedApp
from noria.hosting.client.kept_terms import EndedApp, plan_on_kept_miners
from noria.hosting.client.terms import Terms, least_use
from noria.hosting.hub import money
from noria.hosting.services.client import hosted_service, terms
from noria.hosting.services.client.consent import NoHosts
from noria.primitives.types import NOR
from tests.hosting.client.sample_backup import BACKUP

MINERS = [bytes([number]) * 20 for number in range(1, 5)]
PRICE = 10**6


@pytest.fixture(params=[1, 3], ids=["sandboxed", "service"])
def hosted(request, monkeypatch):
    """A closed application. The first of its three miners has left, and a fourth has come."""
    offers = dict.fromkeys(MINERS[1:], PRICE)

    async def consenting(_hosts, _settings, _foreign, named, *_):
        if len(found := [each for each in named or offers if each in offers]) < 3:
            raise NoHosts("too few")
        return found

    async def reopen(offer=None, price=PRICE, use=3 * NOR):
        offer = offer or Terms("500 NOR")
        ended = EndedApp(SimpleNamespace(price=price, use=use, allowed=MINERS[:3]))
        if hosted.shares == 1:
            await hosted._open_lease(offer, ended, None)
        else:
            version = Mock(settings=Mock(packages=()))
            await hosted_service.HostedService(hosted)._open(offer, version, ended, None)
        return hosted.lock.call_args.args[1:]

    for module in (hosted_app, lease, terms):
        monkeypatch.setattr(module, "read_offers", AsyncMock(return_value=offers))
    monkeypatch.setattr(lease, "TransactionSender", Mock())
    monkeypatch.setattr(hosted_service, "consenting", consenting)
    monkeypatch.setattr(hosted_service, "ServiceHosts", Mock())
    links = AsyncMock(release_problem=lambda _: "")
    hosted = HostedApp(Mock(), links, Mock(), "dash", Mock())
    hosted.lease.check_budget = hosted.lease.await_enrolment = AsyncMock()
    hosted.lock = AsyncMock()
    hosted.reopen, hosted.offers, hosted.shares = reopen, offers, request.param
    return hosted


async def test_other_miners_take_over_only_by_name(hosted):
    with pytest.raises(lease.LeaseError, match="--reset hosts"):
        await hosted.reopen()
    with pytest.raises(lease.LeaseError):
        await hosted.reopen(Terms("500 NOR", miners=",".join(f"0x{each.hex()}" for each in MINERS[:3])))
    hosted.lock.assert_not_called()
    anybody = Terms("500 NOR", reset=frozenset({"hosts"}))
    assert await hosted.reopen(anybody) == (PRICE, 3 * NOR, [] if hosted.shares == 1 else MINERS[1:])
    hosted.offers[MINERS[0]] = PRICE
    assert await hosted.reopen() == (PRICE, 3 * NOR, MINERS[:3])


@pytest.mark.parametrize(
    ("saved", "present", "is_refused"),
    [(None, [], True), (None, MINERS, False), (MINERS[:3], MINERS, True), (MINERS, MINERS[:3], False)],
)
async def test_a_backup_goes_to_no_miner_that_the_owner_has_not_named(saved, present, is_refused):
    backup = replace(BACKUP, terms=saved and SimpleNamespace(allowed=saved))
    await plan_on_kept_miners(AsyncMock(), Terms(miners="named"), present, backup, Mock())
    with pytest.raises(lease.LeaseError, match="--reset hosts") if is_refused else nullcontext():
        await plan_on_kept_miners(AsyncMock(), Terms(), present, backup, Mock())


async def test_a_kept_price_gives_way_if_the_budget_must_cover_a_higher_use(hosted):
    hosted.offers[MINERS[0]] = PRICE
    use = 900 * NOR * hosted.shares
    offer = Terms(f"{money.least_budget(PRICE, use)} wei", "900 NOR")
    assert (await hosted.reopen(offer, price=2 * PRICE))[:2] == (PRICE, use)


async def test_a_kept_use_rises_only_to_the_least_that_a_higher_price_allows(hosted):
    hosted.offers[MINERS[0]] = PRICE
    opened = await hosted.reopen(price=PRICE // 2, use=least_use(PRICE // 2) * hosted.shares)
    assert opened[:2] == (PRICE, least_use(PRICE) * hosted.shares)
