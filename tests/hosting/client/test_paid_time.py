"""An application gets its money from a group's invitation, and does not expire by surprise."""

import re
import time
from contextlib import AsyncExitStack
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from noria.account.providers.rpc_access import RpcAccess
from noria.account.providers.saved_network import GroupNetwork, save_network
from noria.cli import status
from noria.hosting.client.lease import Lease, LeaseError
from noria.hosting.client.terms import Terms
from noria.hosting.hub.money import DAY
from noria.hosting.services.client.paid_time import paid_time
from noria.hosting.services.client.terms import check_terms
from noria.market.sponsorship import Sponsor
from noria.node.group.issued import IssuedInvitations
from noria.node.group.payer import Payer
from noria.operate import overview
from noria.primitives.keys import PrivateKey
from noria.primitives.times import format_time
from noria.primitives.types import NOR
from noria.rpc import Backend, RpcConfig, RpcServer
from noria.rpc.methods.group import group_registry
from tests.hosting.chain import OWNER, hosting_chain
from tests.hosting.client.background_mining import while_mining

pytestmark = pytest.mark.slow
CODE, LAPTOP = b"k" * 32, PrivateKey(b"l" * 32)


@pytest.fixture
async def chain(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    async with hosting_chain(tmp_path, miners=3) as running:
        yield running


async def shown(chain):
    found = overview.UserOverview(OWNER.address)
    async with chain.server() as server, RpcAccess(server.http_url) as access:
        await found.read_network(access)
    return dict(status._rows("local", found))["Applications"], status._values(found)


def advised(warning):
    return int(re.search(r'`noria app top-up notes "(\d+) NOR"`', warning)[1]) * NOR


async def test_the_status_warns_in_the_last_week_until_its_advice_is_followed(chain):
    await chain.open()
    row, values = await shown(chain)
    dates = values["application_dates"]["notes"]
    assert row == f"notes, paid at least until {format_time(dates['freezes'])}"
    assert (values["applications"], values["problems"]) == (["notes"], [dates["warning"]])
    assert dates["deleted"] == dates["freezes"] + 7 * DAY
    await while_mining(chain, Lease(chain.access, OWNER, "notes").top_up(advised(dates["warning"])))
    _, values = await shown(chain)
    assert values["problems"] == []
    assert 30 * DAY < values["application_dates"]["notes"]["freezes"] - time.time() < 32 * DAY

    frozen, now = replace(await chain.app(), escrow=NOR, use=60 * NOR), chain.now()
    warning = paid_time(frozen, now, is_native=True).warning
    assert warning.startswith("notes is frozen")
    refilled = replace(frozen, escrow=NOR + advised(warning))
    assert 30 * DAY < paid_time(refilled, now, is_native=True).freezes - now < 32 * DAY


async def test_what_the_status_cannot_read_does_not_pass_for_paid(chain, monkeypatch):
    app = await chain.open(budget=400 * NOR, use=60 * NOR)
    monkeypatch.setattr(overview, "with_kinds", AsyncMock(side_effect=[[(app, True)], TimeoutError]))
    assert (await shown(chain))[1]["problems"] == []
    assert "notes can freeze" in (await shown(chain))[1]["problems"][-1]
    monkeypatch.setattr(overview, "open_apps", AsyncMock(side_effect=TimeoutError))
    row, values = await shown(chain)
    assert (row, values["application_dates"]) == ("unknown", None)
    assert "cannot read the applications" in values["problems"][0]


async def test_an_invitation_pays_the_guides_budgets_and_top_ups_within_its_allowance(chain, tmp_path):
    issued = IssuedInvitations(tmp_path)
    issued.add(CODE, 3_600, 3_000 * NOR)
    payer = Payer(chain.access, issued, [OWNER])
    server = RpcServer(Backend(chain.chain, "test"), RpcConfig(port=0), group_registry(None, payer))
    notes, dash = (Lease(chain.access, LAPTOP, name) for name in ("notes", "dash"))

    async def follow_the_guides():
        await notes.open(*await Terms("50 NOR", "3 NOR/day").check(notes))
        hosts = sorted(chain.miners)
        await dash.open(*await check_terms(Terms("2000 NOR"), dash, hosts), hosts)
        await dash.top_up(700 * NOR)
        with pytest.raises(LeaseError, match="noria network invite --extend"):
            await dash.top_up(700 * NOR)

    async with server, AsyncExitStack() as stack:
        stack.push_async_callback(payer.stop)
        urls = (server.http_url,)
        save_network(
            GroupNetwork("uni", chain.access.genesis_root, urls, "", b"", sponsor=Sponsor(urls, CODE))
        )
        await while_mining(chain, follow_the_guides())
    assert [(await each.read()).escrow for each in (notes, dash)] == [50 * NOR, 2_700 * NOR]
