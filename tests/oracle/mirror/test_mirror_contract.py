"""`FeedMirror` on a real child reads like its feed, and takes nothing else."""

from dataclasses import replace

import pytest

from noria.bindings.access import CallReverted
from noria.bindings.market.calls import call_data
from noria.execution.system_contracts import artifact
from noria.oracle.mirror import MirrorError, read_mirror, update_call, verify_mirror
from noria.oracle.terms import ARGS_BYTES_MAX
from tests.oracle.mirror.world import FEED, deploy
from tests.rpc.evm import init_code

pytestmark = pytest.mark.slow

READS = [f["name"] for f in artifact("OracleFeed").abi if f["type"] == "function" and not f["inputs"]]
HISTORY = "getRoundData(uint80)", "getAnswer(uint256)", "getTimestamp(uint256)", "round_word(uint256)"


async def read(access, contract, *call):
    try:
        return await access.call(contract, call_data(*call))
    except CallReverted as error:
        return str(error).replace("FeedMirror", "OracleFeed")


async def assert_reads_match(world, mirror, feed=FEED):
    history = [(name, number) for name in HISTORY for number in range(len(world.rounds) + 2)]
    for call in [(f"{name}()",) for name in READS] + history:
        assert await read(world.operator, mirror, *call) == await read(world.main, feed.address, *call), call


@pytest.mark.long
async def test_every_read_gives_what_the_feed_gives(world):
    mirror = (await world.keep()).address
    await assert_reads_match(world, mirror)
    for value in (2400 * 10**8, 0, -1, 2**191 - 1, -(2**191)):
        await world.post(value)
        assert (await world.keep()).latest.value == value
        await assert_reads_match(world, mirror)


@pytest.mark.long
async def test_the_longest_description_is_mirrored(world):
    feed = replace(FEED, args=b"x" * ARGS_BYTES_MAX, terms=replace(FEED.terms, decimals=18))
    await world.shop.parent.open(feed)
    await world.post(5, feed)
    await assert_reads_match(world, (await world.keep(feed)).address, feed)


async def test_a_value_expires_in_the_same_second_as_on_the_main_chain(world):
    await world.post(5)
    mirrored = await world.keep()
    for access, contract in (world.main, FEED.address), (world.operator, mirrored.address):
        for name in ("latestAnswer()", "latestRoundData()"):
            request = {"to": "0x" + contract.hex(), "data": "0x" + call_data(name).hex()}
            last = mirrored.latest.time + FEED.terms.max_age
            assert await access.ask("eth_call", request, "latest", {}, {"time": hex(last)}, kind=str) != "0x"
            with pytest.raises(CallReverted, match="too old"):
                await access.ask("eth_call", request, "latest", {}, {"time": hex(last + 1)}, kind=str)


@pytest.mark.long
async def test_a_proof_outlives_its_anchor_but_never_turns_the_mirror_back(world):
    mirror, proofs = (await world.keep()).address, []
    for value in (10, 20, 30):
        await world.post(value)
        await world.anchor()
        proofs.append(world.proof())
    for index, value, is_new in (0, 10, True), (2, 30, True), (1, 30, False), (2, 30, False):
        assert bool((await world.update(mirror, proofs[index])).logs) == is_new
        assert (await read_mirror(world.operator, mirror)).value == value
    assert isinstance(await read(world.operator, mirror, "getRoundData(uint80)", 2), str)
    await world.shop.commit(world.node)


@pytest.mark.long
async def test_only_this_feeds_round_in_an_anchor_counts(world):
    """Attack: a forged mirror or update.

    An update needs a Merkle proof against the child's anchor. A mirror's address commits to its creation code
    and its feed.
    """
    mirror, other = (await world.keep()).address, replace(FEED, args=b"BTC-USD")
    empty = world.proof()
    await world.shop.parent.open(other)
    await world.post(99, other)
    await world.post(10)
    await world.anchor()
    await world.post(20)
    good, unanchored = world.proof(), world.proof(block=world.shop.parent.chain.head.hash)
    cases = [
        ("no report", empty),
        ("anchor", unanchored),
        ("anchor", {"anchored_at": 0}),
        ("anchor", {"anchored_at": good["anchored_at"] + 8191}),
        ("anchor", {"anchored_at": empty["anchored_at"]}),
        ("anchor", {"header": b""}),
        ("invalid proof", unanchored | {"header": good["header"]}),
        ("invalid proof", {"storage_proof": unanchored["storage_proof"]}),
        ("invalid proof", {"storage_proof": []}),
        ("invalid proof", world.proof(other.address)),
        ("invalid proof", world.proof(slot=1)),
    ]
    for reason, change in cases:
        with pytest.raises(CallReverted, match=reason):
            await world.operator.call(mirror, update_call(**good | change))
    assert (await world.update(mirror, good)).logs


@pytest.mark.long
async def test_a_deployer_that_alters_the_definition_gets_a_mirror_of_another_address(world):
    await world.post(10)
    terms = replace(FEED.terms, decimals=6), replace(FEED.terms, max_age=9999)
    for forged in (replace(FEED, args=b"BTC-USD"), *(replace(FEED, terms=each) for each in terms)):
        mirror = (await world.keep(forged)).address
        assert (await read(world.operator, mirror, "feed()"))[12:] == forged.address != FEED.address
        with pytest.raises(CallReverted):
            await world.update(mirror, world.proof())
        with pytest.raises(MirrorError, match="is not a mirror"):
            await verify_mirror(world.operator, mirror, FEED)


@pytest.mark.long
async def test_a_mirrors_code_from_another_constructor_is_not_a_mirror(world):
    genuine = (await world.keep()).address
    await verify_mirror(world.operator, genuine, FEED)
    code = await world.operator.code(genuine)
    copy = await deploy(world.operator, bytes.fromhex(f"61{len(code):04x}80600a5f395ff3") + code)
    assert await world.operator.code(copy) == code
    for address in (copy, await deploy(world.operator, init_code(b"\x5f\x5f\xfd")), b"\x77" * 20):
        with pytest.raises(MirrorError, match="is not a mirror"):
            await verify_mirror(world.operator, address, FEED)
