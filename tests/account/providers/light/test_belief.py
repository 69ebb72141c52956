"""In a group without finality, a light client believes a named node, and nobody else."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest

from noria.account.providers.light import reads
from noria.account.providers.light.belief import STUCK_SLOTS, WORD_SECONDS
from noria.account.providers.light.folder import Memory
from noria.account.providers.network_access import USUAL_STALL_SECONDS, finality_problem, watch_finality
from noria.bindings.access import ChainAccessError
from noria.execution.spec.chain_spec import PUBLIC_KIND
from noria.execution.spec.forks import FORKS, HANDOVER
from noria.light import headers
from noria.market.requester.machine_names import show_names
from noria.network.errors import Refusal
from noria.network.joining.steps import steps_protocol
from noria.node.group.messages import Hello
from noria.node.group.reception import Reception
from tests.market.shown_names import forget_names
from tests.node.virtual_group import HOUR, play

SHORT = {"epoch_slots": 8}


async def laptop_of(group, named, heard_of=()):
    """Start a laptop whose folder names some machines, and which has only heard of others."""
    everyone = group.nodes
    (group.folder / "laptop").mkdir(exist_ok=True)
    others = [f"/ip4/127.0.0.1/tcp/{n + 1}/p2p/{everyone[n].light_id}\n" for n in heard_of]
    (group.folder / "laptop" / "known-peers").write_text("".join(others))
    group.nodes = [everyone[number] for number in named]
    try:
        return await group.laptop()
    finally:
        group.nodes = everyone


async def follows(laptop, node):
    return node.chain.execution.engine.is_canonical((await laptop.head()).hash)


def believes(laptop):
    return laptop._tracker.chain.is_believed


def stop_proposing(node):
    node.frozen = node.wall()


def test_a_laptop_works_through_weeks_without_finality_and_then_verifies_again(tmp_path, monkeypatch, caplog):
    caplog.set_level("INFO", "noria.jobs")
    # The stall outgrows both limits, as a real weekend does.
    monkeypatch.setattr(headers, "HEADERS_MAX", 32)
    monkeypatch.setattr(reads, "HISTORY_BLOCKS", 16)

    async def story(group):
        await group.on(0, 1)
        await group.finality(8)
        async with await group.laptop() as laptop:
            assert not believes(laptop)
            await group.all_off(500 * HOUR)
            await group.on(0)
            await group.epochs(20)
            assert await group.job(laptop) == "opened"
            final = await laptop.finalised_number()
            assert (await laptop.head()).number > final + 32
            assert (await laptop.block(final)).number == final
            assert not any("believes" in line for line in group.warnings)
            assert f"believes member {group.nodes[0].light_id} without proof" in caplog.text
            assert await group.laptop_job("new") == "opened"

            await group.on(0, 1)
            heights = []
            async with asyncio.timeout(300):
                while believes(laptop):
                    heights.append((await laptop.head()).number)
                    await asyncio.sleep(0.25)
            assert heights == sorted(heights)
            assert await laptop.finalised_number() > final + 32
            assert await group.job(laptop) == "opened"

    play(tmp_path, story, 2, **SHORT)


def test_a_night_without_finality_warns_nobody_but_a_week_warns_commands(tmp_path):
    async def story(group):
        await group.on(0, 1)
        await group.finality(8)
        await group.all_off(14 * HOUR)
        await group.on(0)
        await group.epochs(4)
        async with await group.laptop() as laptop:
            script = asyncio.create_task(watch_finality(laptop, group.warnings.append))
            assert await group.job(laptop) == "opened"
            assert "final for 14 h" in await finality_problem(laptop)
            assert not await finality_problem(laptop, USUAL_STALL_SECONDS)
            group.skipped += 7 * 24 * HOUR
            await asyncio.sleep(30)
            assert "whom to start" in await finality_problem(laptop, USUAL_STALL_SECONDS)
            assert script.cancel()
        assert not group.warnings

    play(tmp_path, story, 2, **SHORT)


def test_an_old_laptop_verifies_again_after_the_voters_have_expired(tmp_path):
    async def story(group):
        await group.on(0, 1, 2)
        await group.finality(8)
        async with await group.laptop() as laptop:
            await group.on(0, 1)
            await group.epochs(7)
            assert believes(laptop)
            assert await group.finality(24) is not None
            await group.epochs(3)
            assert await group.job(laptop) == "opened"
            assert not believes(laptop)

    play(tmp_path, story, 3, day=8, epoch_slots=16)


def test_a_laptop_stays_on_one_branch_until_its_node_leaves_or_is_stuck(tmp_path):
    async def story(group):
        first, second, _ = group.nodes
        await group.on(0, 1)
        group.cut_off(0)
        await group.epochs(6)
        async with await group.laptop() as laptop:
            for _ in range(40):
                assert await follows(laptop, first)
                await asyncio.sleep(1)
            stop_proposing(second)
            await group.run_until(lambda: first.chain.head.node.height > second.chain.head.node.height + 4)
            higher = await laptop.head()
            await group.on(1)
            await asyncio.sleep(WORD_SECONDS)
            assert await follows(laptop, second)
            assert (await laptop.head()).number < higher.number
            await group.on(0, 1)
            await group.epochs(2)
            assert await follows(laptop, second)
            group.skipped += STUCK_SLOTS
            await group.run_until(
                lambda: first.chain.head.node.slot > second.chain.head.node.slot + STUCK_SLOTS
            )
            await asyncio.sleep(WORD_SECONDS)
            assert await follows(laptop, first)
            assert not group.warnings

    play(tmp_path, story, 3, **SHORT)


@pytest.mark.parametrize(("hours", "epochs"), [(1, 3), (64, 0)])
def test_a_laptop_works_with_a_founder_that_has_missed_the_evenings_blocks(tmp_path, hours, epochs):
    async def story(group):
        await group.on(0, 1, 2, 3)
        await group.epochs(epochs)
        await group.on(1, 2, 3)
        assert await group.finality(8) is not None
        assert await group.laptop_job() == "opened"
        remembered = (tmp_path / "laptop" / "anchor").read_bytes()
        await group.all_off(hours * HOUR)
        await group.on(0)
        async with await group.laptop() as laptop:
            assert await group.job(laptop) == "opened"
            assert any("has missed blocks that are final" in line for line in group.warnings)
            assert (tmp_path / "laptop" / "anchor").read_bytes() == remembered
            await group.on(0, 1, 2, 3)
            assert await group.finality(12) is not None
            await group.epochs(2)
            assert not laptop._tracker.chain.is_believed
            assert await group.job(laptop) == "opened"

    play(tmp_path, story, 4, epoch_slots=8)


def test_a_job_leaves_a_branch_that_has_just_halted(tmp_path):
    async def story(group):
        await group.on(0, 1)
        group.cut_off(0)
        await group.epochs(6)
        stop_proposing(group.nodes[0])
        async with await group.laptop() as laptop:
            assert await follows(laptop, group.nodes[0])
            assert await group.job(laptop) == "opened"
            assert await follows(laptop, group.nodes[1])

    play(tmp_path, story, 3, **SHORT)


def test_a_laptop_follows_its_nodes_reorganisation(tmp_path):
    async def story(group):
        await group.on(0, 1, 2)
        group.cut_off(0)
        await group.epochs(8)
        async with await laptop_of(group, [0]) as laptop:
            assert not await follows(laptop, group.nodes[1])
            group.cut_off()
            await group.epochs(2)
            assert await follows(laptop, group.nodes[1])
            assert believes(laptop)

    play(tmp_path, story, 5, **SHORT)


def test_a_laptop_starts_at_a_head_that_is_hours_old(tmp_path):
    async def story(group):
        await group.on(0)
        await group.epochs(4)
        stop_proposing(group.nodes[0])
        group.skipped += 3 * HOUR
        async with await group.laptop() as laptop:
            await asyncio.sleep(3 * WORD_SECONDS)
            assert (await laptop.head()).number == group.nodes[0].chain.head.node.height > 0
        assert "newest block is 3 h" in group.warnings[-1]

    play(tmp_path, story, 2, **SHORT)


@pytest.mark.parametrize("kind", [PUBLIC_KIND, pytest.param(b"", marks=pytest.mark.soak)])
def test_other_networks_believe_nobody_and_say_that_too_few_miners_run(tmp_path, kind):
    async def story(group):
        group.spec = replace(group.spec, extra_data=kind)
        await group.on(0)
        await group.epochs(5)
        outcome = await group.laptop_job()
        assert "too few miners have built on" in outcome
        assert "not in a block" not in outcome
        assert "no node proves a recent block" in await group.laptop_job()
        assert not group.warnings

    play(tmp_path, story, 4, **SHORT)


def test_strangers_with_expired_keys_prove_nothing_and_displace_no_named_node(tmp_path):
    async def story(group):
        # Three strangers hold the keys of most of the weight, and finalise a chain of their own.
        await group.all_off(64 * HOUR)
        await group.on(0, 1, 2, 3)
        group.cut_off(0)
        await group.run_until(lambda: group.nodes[1].final > group.epoch - 3)
        await group.epochs(2)
        async with await laptop_of(group, [0], heard_of=[1, 2, 3]) as laptop:
            await group.epochs(2)
            assert len(laptop.nodes.active) > 1
            assert await follows(laptop, group.nodes[0])
            assert await laptop.finalised_number() == 0
            await group.on(1, 2, 3)
            await asyncio.sleep(WORD_SECONDS)
            with pytest.raises(ChainAccessError, match="none of the members that it knows"):
                await laptop.head()
            await group.on(0, 1, 2, 3)
            assert await follows(laptop, group.nodes[0])

    play(tmp_path, story, 4, **SHORT)


def test_a_stranger_that_withholds_steps_causes_no_belief(tmp_path):
    async def withhold(_):
        raise Refusal("no steps")

    async def story(group):
        await group.on(0, 1)
        await group.epochs(6)
        named, stranger = group.nodes
        stranger.door.serve(steps_protocol(named.chain.rules.genesis_root).name, withhold)
        group.light.cut = {frozenset(("laptop", named.light_id))}
        async with await laptop_of(group, [0], heard_of=[1]) as laptop:
            assert await laptop.finalised_number() == 0
            group.light.cut = set()
            await group.epochs(3)
            assert await laptop.finalised_number() > 0
        assert not group.warnings

    play(tmp_path, story, 2, **SHORT)


def test_a_damaged_list_of_members_counts_as_none(tmp_path):
    (tmp_path / "members").write_bytes(b"\xff\xfa")
    assert Memory(tmp_path).members() == ()


def test_a_laptop_learns_the_members_nodes_from_the_final_state(tmp_path):
    async def story(group):
        first, second, third = group.spec.miners
        second = replace(second, peer_id=group.nodes[1].light_id.encode())
        group.spec = replace(group.spec, miners=(first, second, third))
        await group.on(0, 1, 2)
        await group.finality(8)
        async with await laptop_of(group, [0], heard_of=[1, 2]):
            await group.run_until(Memory(group.folder / "laptop").members)
        await group.all_off(64 * HOUR)
        await group.on(2)
        with pytest.raises(ChainAccessError):
            await laptop_of(group, [0], heard_of=[1, 2])
        await group.on(1)
        async with await laptop_of(group, [0], heard_of=[1, 2]) as laptop:
            assert await group.job(laptop) == "opened"

    play(tmp_path, story, 3, **SHORT)


def test_a_laptop_names_the_member_that_it_believes_by_what_it_remembers(tmp_path, monkeypatch, caplog):
    caplog.set_level("INFO")

    async def story(group):
        first, second = group.spec.miners
        second = replace(second, peer_id=group.nodes[1].light_id.encode())
        group.spec = replace(group.spec, miners=(first, second))
        await group.on(0, 1)
        await group.finality(8)
        memory = Memory(group.folder / "laptop")
        async with await laptop_of(group, [0], heard_of=[1]):
            await group.run_until(memory.miners)
        assert memory.miners()[second.address] == group.nodes[1].light_id
        await group.all_off(64 * HOUR)
        await group.on(1)
        forget_names(monkeypatch)
        show_names({second.address: "ws2"})
        async with await laptop_of(group, [0], heard_of=[1]):
            assert "believes member ws2 without proof" in caplog.text

    play(tmp_path, story, 2, **SHORT)


def test_a_laptop_works_after_the_fork_has_been_moved(tmp_path):
    async def story(group):
        def schedule(epoch):
            earlier = [(name, 0) for name in list(FORKS)[: list(FORKS).index(HANDOVER)]]
            return replace(group.spec, forks=(*earlier, (HANDOVER, group.genesis_seconds + epoch * 8)))

        group.spec = schedule(7)
        await group.on(0)
        await group.epochs(5)
        assert await group.laptop_job("postponed", schedule(2)) == "opened"
        await group.epochs(6)
        assert await group.laptop_job("brought forward", schedule(500)) == "opened"
        assert not group.warnings

    play(tmp_path, story, 1, **SHORT)


def test_after_a_power_cut_a_public_laptop_is_told_to_wait_which_helps(tmp_path):
    async def story(group):
        group.spec = replace(group.spec, extra_data=PUBLIC_KIND)
        await group.on(0)
        await group.finality(8)
        await group.all_off(64 * HOUR)
        await group.on(0)
        assert "wait until blocks become final again" in await group.laptop_job()
        await group.finality(12)
        await group.epochs(2)
        assert await group.laptop_job() == "opened"

    play(tmp_path, story, 1, **SHORT)


def test_a_member_names_no_stranger_to_an_invited_machine(tmp_path):
    async def story(group):
        await group.on(0, 1)
        node, other = group.nodes
        group.memory.connect("stranger")
        node.spec = group.spec
        node.config.bootstrap = ()
        node.config.machine_name = ""
        node.discovery = SimpleNamespace(nodes=node.transport.peers)
        welcome = await Reception(node, None, 1, None)._reply(Hello())
        assert welcome.running.peers == (f"/p2p/{other.peer}",)

    play(tmp_path, story, 2, **SHORT)
