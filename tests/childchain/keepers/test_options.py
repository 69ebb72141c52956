"""The options that create a kept child and keep it."""

import pytest

from noria.childchain.client.keepers.directory import NETWORKS_VARIABLE, RpcDirectory
from noria.childchain.client.names import KnownChild
from noria.childchain.hub import calls
from noria.childchain.hub.keepers import NamedKeeper
from noria.operate.servers.child_keepers import check_fork, check_keeper, compare_roster, parse_roster
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import BadArgument
from tests.childchain.keepers.shop import KEEPERS, roster_of
from tests.childchain.operator.shop import HUB, OWNER
from tests.childchain.parent import BEFORE_KEEPERS, local_parent


def test_the_options_name_a_roster_or_their_mistake(monkeypatch):
    texts = [f"{checksum_address(key.address)}=https://keeper.test/?a=b" for key in KEEPERS]
    assert [parse_roster(texts[:count]).need for count in (1, 2, 5)] == [1, 1, 4]
    assert parse_roster(texts, 2).keepers[0] == NamedKeeper(KEEPERS[0].address, "https://keeper.test/?a=b")
    assert parse_roster([]) is None
    for keepers, need, reason in (
        ([], 1, "--need counts keepers"),
        (texts, 0, "choose 1 to 6"),
        (texts[:1] * 2, None, "repeated"),
        ([texts[0][:42]], None, "ADDRESS=URL"),
        ([texts[0][43:]], None, "ADDRESS=URL"),
        ([texts[0].replace("//", "//me:secret@")], None, "password"),
    ):
        with pytest.raises(BadArgument, match=reason):
            parse_roster(keepers, need)
    monkeypatch.setenv(NETWORKS_VARIABLE, "yes")
    with pytest.raises(BadArgument, match="needs networks"):
        RpcDirectory()


async def test_options_that_do_not_fit_the_child_are_reported(lone, tmp_path):
    access = lone.parent.access
    await lone.parent.transact(OWNER, calls.create_call(), HUB.bond_min_wei)
    kept, ordinary = (KnownChild(access.genesis_root, number, "shop") for number in (1, 2))
    steps = []
    for index in (0, 1):
        await compare_roster(access, kept, roster_of([index], 1), steps.append)
        await check_keeper(access, kept, KEEPERS[index].address, steps.append)
    await compare_roster(access, ordinary, roster_of([0], 1), steps.append)
    for step, words in zip(steps, ("other keepers", "not among", "without keepers"), strict=True):
        assert words in str(step)
    with pytest.raises(BadArgument, match="--challenge instead"):
        await check_keeper(access, ordinary, KEEPERS[0].address, steps.append)
    async with local_parent(tmp_path / "older", forks=BEFORE_KEEPERS) as older:
        with pytest.raises(BadArgument, match="upgrade the network"):
            await check_fork(older.access)
