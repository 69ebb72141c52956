"""What an invitation's defaults pay for, how its issuer extends it, and what a status says of it."""

import sqlite3
import time
from contextlib import closing
from dataclasses import replace

import pytest

from noria.account.wallet import FAUCET_WEI
from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND
from noria.market.requester.lifecycle.top_ups import RESERVE_WEI_MAX
from noria.market.sponsorship import Pay
from noria.node.group.errors import GroupError
from noria.node.group.genesis import FUND, PARAMETERS
from noria.node.group.issued import FILE, OWN, PAYMENTS_MAX, IssuedInvitations
from noria.node.group.messages import FOUNDERS_MAX
from noria.operate.network.group.allowances import NOTICE_SECONDS, issued_lines
from noria.operate.network.group.folder import Member
from noria.operate.network.group.inviting import extend
from noria.primitives.errors import OperationError
from noria.primitives.types import NOR
from tests.node.group.invitation_chain import KEY, RECEIVER, an_hour_passes

DAY = 86_400
NATIVE = Member("uni", "", has_native_peers=True)


def used_invitation(folder, days, allowance, used, key=KEY):
    store = IssuedInvitations(folder)
    issued = store.add(key, int(days * DAY), allowance * NOR, "Ada")
    store.charge(issued, Pay(bytes(16), RECEIVER, str(used * NOR)))
    return issued


def test_a_native_group_s_defaults_carry_64_busy_cores_for_a_year(tmp_path):
    issued = IssuedInvitations(tmp_path).add(KEY, NATIVE.invitation_seconds, NATIVE.allowance)
    day = 64 * DAY * FUEL_PER_CORE_SECOND * PARAMETERS.floor_min_wei
    # Five jobs each hold a full reserve, and caps for two rounds of calls with limits of three days.
    locked = 5 * (2 * RESERVE_WEI_MAX + 2 * 3 * day)
    needed = 366 * day + locked + 20 * PARAMETERS.bond_min_wei
    replace(issued, used=needed, payments=needed // FAUCET_WEI).require_cover(RESERVE_WEI_MAX)
    assert issued.expires - NOTICE_SECONDS > time.time() + 366 * DAY
    assert issued.allowance < FUND // FOUNDERS_MAX
    assert day // 2 < RESERVE_WEI_MAX // 2


@pytest.mark.parametrize(("allowance", "most"), [(10**6 * NOR, PAYMENTS_MAX), (NATIVE.allowance, 250_000)])
def test_only_a_larger_allowance_than_the_former_default_makes_more_payments(tmp_path, allowance, most):
    issued = IssuedInvitations(tmp_path).add(KEY, DAY, allowance)
    replace(issued, payments=most - 1).require_cover(1)
    with pytest.raises(GroupError, match=f"payments .*--extend {issued.id}"):
        replace(issued, payments=most).require_cover(1)


@pytest.mark.parametrize(
    ("seconds", "wei", "days", "left"),
    [(None, None, 2, 500), (9 * DAY, None, 9, 200), (None, 900 * NOR, 2, 900), (1, 1, 2, 200)],
)
def test_an_extension_raises_only_what_it_names(tmp_path, seconds, wei, days, left):
    other = IssuedInvitations(tmp_path).add(b"o" * 32)
    issued = extend(tmp_path, used_invitation(tmp_path, 2, 500, 300).id, seconds, wei)
    assert IssuedInvitations(tmp_path).all() == [other, issued]
    assert round((issued.expires - time.time()) / DAY) == days
    assert (issued.left, issued.used, issued.payments) == (left * NOR, 300 * NOR, 0)


def test_each_plain_extension_grants_the_same(tmp_path):
    issued = used_invitation(tmp_path, 2, 500, 500)
    for number in (1, 2):
        assert extend(tmp_path, issued.id, None, None).left == 500 * NOR
        IssuedInvitations(tmp_path).charge(issued, Pay(bytes([number]) * 16, RECEIVER, str(500 * NOR)))


def test_an_invitation_of_an_older_release_keeps_its_first_grant(tmp_path):
    issued = used_invitation(tmp_path, 2, 500, 500)
    with closing(sqlite3.connect(tmp_path / FILE, isolation_level=None)) as database:
        database.execute("DELETE FROM grants")
    extend(tmp_path, issued.id, None, 100 * NOR)
    assert extend(tmp_path, issued.id, None, None).left == 500 * NOR


def test_an_extension_revives_an_expired_invitation_but_no_revoked_one(tmp_path, monkeypatch):
    store = IssuedInvitations(tmp_path)
    issued = used_invitation(tmp_path, 0.01, 10**8, 10**8)
    an_hour_passes(monkeypatch)
    with pytest.raises(OperationError, match="add --expires"):
        extend(tmp_path, issued.id, None, NOR)
    extend(tmp_path, issued.id, None, None).require_cover(NATIVE.allowance)
    assert store.get(issued.id).left == 10**8 * NOR
    store.revoke(issued.id)
    with pytest.raises(GroupError, match="revoked"):
        store.extend(issued, DAY, NOR)
    store.own_key()
    with pytest.raises(GroupError, match="no limits"):
        extend(tmp_path, OWN, None, None)


def test_an_issuer_s_status_names_the_invitations_that_end_soon_first(tmp_path):
    assert (issued_lines(tmp_path), list(tmp_path.iterdir())) == ([], [])
    for number, (days, used) in enumerate([(30, 89), (40, 1), (50, 90), (20, 1), (1, 0)]):
        used_invitation(tmp_path, days, 100, used, bytes([number]) * 32)
    *lines, more = issued_lines(tmp_path)
    assert [(each.split()[4], "--extend" in each) for each in lines] == [
        ("99", True),
        ("10", True),
        ("11", False),
    ]
    assert more.startswith("See 1 more")
    (tmp_path / FILE).write_text("damaged" * 100)
    assert "are unknown" in issued_lines(tmp_path)[0]
