"""A node that follows a public network's file."""

import asyncio
import time
from dataclasses import replace

import pytest

from noria.chain.blocks.store import BlockStore
from noria.execution.spec.upgrades import Upgrade, upgrades_of
from noria.network.joining.file_sources import FILE_NAME, Locator, load_file, read_stored, store_newest
from noria.network.joining.network_file import parse_network_file
from noria.network.messages import ForkId
from noria.network.transport import peer_id
from noria.node import public_network
from noria.node.config import NodeConfig
from noria.node.errors import ChainMismatch, InvalidConfiguration
from noria.node.public_network import UpgradeNeeded, adopt_file
from noria.node.storage.node_folder import NodeFolder
from noria.node.storage.stored_chain import StoredChain
from noria.node.view import NodeView
from tests.chain.harness import PARAMETERS, Network
from tests.cli.command import noria
from tests.contracts.market import key_of
from tests.network.public_files import as_public, public_chain, signed_file
from tests.node.monitored import LARGE_GRANT
from tests.node.served import served, solo_miner

SPEC, KEYS = public_chain()


def with_fork(spec, seconds):
    return replace(spec, forks=(("enclaves", seconds),))


def unknown(seconds):
    return [Upgrade(seconds, ("future",), bytes(32))]


async def until(condition):
    async with asyncio.timeout(90):
        while not condition():
            await asyncio.sleep(0.05)


def test_each_start_adopts_the_newest_schedule_and_survives_a_failure(tmp_path):
    source = tmp_path / "source.json"
    config = NodeConfig(data_dir=tmp_path / "node", network=str(source))
    with pytest.raises(InvalidConfiguration, match=r"network: .* no such file"):
        adopt_file(config)
    later = with_fork(SPEC, int(time.time()) + 1000)
    for serial, listed, expected in [(1, SPEC, SPEC), (3, later, later), (2, SPEC, later), (4, SPEC, SPEC)]:
        source.write_bytes(signed_file(listed, KEYS, serial=serial))
        adopt_file(config)
        assert NodeFolder(config.data_dir).specification(None) == expected
    source.unlink()
    assert adopt_file(config).serial == adopt_file(replace(config, network=None)).serial == 4


def test_a_folder_whose_engine_must_be_rebuilt_starts_with_its_old_schedule(tmp_path):
    source = tmp_path / "source.json"
    source.write_bytes(signed_file(SPEC, KEYS))
    config = NodeConfig(data_dir=tmp_path / "node", network=str(source))
    folder = NodeFolder(config.data_dir)
    BlockStore(folder.blocks, adopt_file(config).genesis_root).close()
    source.write_bytes(signed_file(with_fork(SPEC, int(time.time()) + 1000), KEYS, serial=2))
    assert (adopt_file(config).serial, folder.specification(None)) == (2, SPEC)


def test_a_folder_keeps_its_chain(tmp_path):
    source = tmp_path / "source.json"
    source.write_bytes(signed_file(SPEC, KEYS))
    config = NodeConfig(data_dir=tmp_path / "node", network=str(source))
    adopt_file(config)
    (config.data_dir / FILE_NAME).unlink()
    source.write_bytes(signed_file(*public_chain(1), serial=2))
    with pytest.raises(InvalidConfiguration, match="belongs to the chain"):
        adopt_file(config)
    with pytest.raises(ChainMismatch, match="names another"):
        adopt_file(replace(config, network=f"{source}#{'11' * 32}"))
    assert not (config.data_dir / FILE_NAME).exists()


def test_a_new_node_does_not_start_after_an_upgrade_that_it_lacks(tmp_path):
    source = tmp_path / "source.json"
    source.write_bytes(signed_file(SPEC, KEYS, upgrades=unknown(SPEC.timestamp + 1)))
    with pytest.raises(UpgradeNeeded, match="install a newer version"):
        adopt_file(NodeConfig(data_dir=tmp_path / "node", network=str(source)))


@pytest.mark.long
async def test_a_node_stops_at_an_upgrade_that_it_lacks_and_loses_no_blocks(tmp_path):
    spec = as_public(Network(tmp_path, 1, grant=LARGE_GRANT, genesis_seconds=int(time.time())).spec)
    (tmp_path / "chain.json").write_bytes(spec.to_json())
    founder_config = solo_miner(tmp_path, tmp_path / "founder", spec=tmp_path / "chain.json")
    source = tmp_path / "source.json"
    config = NodeConfig(
        data_dir=tmp_path / "stranger",
        network=str(source),
        programs=founder_config.programs,
        listen=founder_config.listen,
    )
    async with served(founder_config) as (founder, url):
        seeds = [
            f"{founder.transport.addresses[0].partition('/p2p/')[0]}/p2p/{peer_id(founder.folder.seed())}"
        ]

        def published(serial, upgrades):
            return signed_file(spec, [key_of(0)], serial=serial, seeds=seeds, upgrades=upgrades)

        source.write_bytes(published(1, []))
        async with served(config) as (node, _):
            # The file is all that the stranger has.
            await until(lambda: node.chain.head.node.height >= 1)
            node.sync.forks.record("stranger", ForkId(b"\1" * 32))
            assert (node.sync.forks.has_split("stranger"), node.sync.forks.problems()) == (True, [])
            # The node must have stored the file by then, also on a busy disk.
            last_slot = node.chain.slot + 10
            halt_seconds = spec.timestamp + (last_slot + 1) * PARAMETERS.slot_seconds
            source.write_bytes(published(2, unknown(halt_seconds)))
            await node.follower.refresh()
            assert any("lists the fork future" in line for line in NodeView(node).health()[1]["problems"])
            assert (node.follower.hold(last_slot), bool(node.follower.hold(last_slot + 1))) == (None, True)

            # The founder has not seen the file, so its blocks go on. Gossip and range sync bring them.
            await until(lambda: founder.chain.head.node.slot > last_slot)
            await until(lambda: node.sync.goal > node.chain.head.node.height + 1)
            assert node.chain.head.node.slot <= last_slot
            assert not node.transport.bans()

            # `noria network sign` stores a file in this way. The founder then mirrors it and stops signing.
            store_newest(
                founder.folder.path / FILE_NAME, parse_network_file(published(3, unknown(halt_seconds)), None)
            )
            await founder.follower.poll()
            assert "lists the fork future" in founder.miner.status.held
            mirror = Locator(f"{url}/network.json", founder.chain.rules.genesis_root)
            assert (await asyncio.to_thread(load_file, mirror)).serial == 3
            await node.follower.poll()
            assert read_stored(node.folder.path / FILE_NAME).serial == 3

    # A version that knows the upgrade starts, as it now does for this file.
    forked = with_fork(spec, halt_seconds)
    source.write_bytes(published(4, upgrades_of(forked)))
    before = StoredChain(config.data_dir).newest_seconds
    await asyncio.to_thread(adopt_file, config)
    after = StoredChain(config.data_dir)
    assert (after.spec, after.newest_seconds) == (forked, before)

    # The founder has blocks from after the upgrade, and only its operator may delete them.
    late = replace(founder_config, network=str(source))
    with pytest.raises(UpgradeNeeded, match="noria chain upgrade"):
        await asyncio.to_thread(adopt_file, late)
    assert "neither --at" in noria("chain", "upgrade", "--dir", late.data_dir, "--cancel").stderr
    assert "add --yes" in noria("chain", "upgrade", "--dir", late.data_dir).stderr
    assert StoredChain(late.data_dir).newest_seconds >= halt_seconds
    assert noria("chain", "upgrade", "--dir", late.data_dir, "--yes").returncode == 0
    assert StoredChain(late.data_dir).spec == forked


def founded(folder):
    """A chain whose founder runs in the folder `signer`, its peer id, and a maker of nodes' settings."""
    spec = as_public(Network(folder, 1, genesis_seconds=int(time.time())).spec)
    founder_id = peer_id(NodeFolder(folder / "signer").seed())
    spec = replace(spec, miners=(replace(spec.miners[0], peer_id=founder_id.encode()),))
    (folder / "chain.json").write_bytes(spec.to_json())
    miner = solo_miner(folder, folder)

    def settings(name, **more):
        fields = {"spec": folder / "chain.json", "programs": miner.programs, "listen": miner.listen}
        return NodeConfig(data_dir=folder / name, **fields, **more)

    return spec, founder_id, settings


@pytest.mark.slow
async def test_a_founder_without_a_file_gets_it_from_a_founder_but_not_from_a_stranger(tmp_path):
    spec, founder_id, settings = founded(tmp_path)
    async with served(settings("signer")) as (signer, _), served(settings("other")) as (other, _):
        await other.transport.dial(signer.transport.addresses[0])
        seeds = [signer.transport.addresses[0].partition("/p2p/")[0] + f"/p2p/{founder_id}"]
        for serial, holder, asker in [(1, signer, other), (2, other, signer)]:
            file = parse_network_file(signed_file(spec, [key_of(0)], serial=serial, seeds=seeds), None)
            store_newest(holder.folder.path / FILE_NAME, file)
            await holder.follower.poll()
            await asker.follower.poll()
            assert (holder.follower.file.serial, asker.follower.file.serial) == (serial, 1)
        assert other.config.seeds == tuple(seeds)


@pytest.mark.slow
async def test_a_node_that_missed_an_upgrade_learns_of_it_before_the_seeds_part(tmp_path, monkeypatch):
    """Attack: a server forges a network file, or serves an old one.

    Only a higher serial with the pinned root and the signatures of more than half of the founders replaces
    the stored copy. A newcomer whose places all withhold the newest file gets an old one. A node then gets
    the newest from the first honest seed, but a client does not.
    """
    monkeypatch.setattr(public_network, "POLL_SECONDS", 3_600)
    spec, founder_id, settings = founded(tmp_path)
    new, old = tmp_path / "new.json", tmp_path / "old.json"
    new.write_bytes(signed_file(with_fork(spec, spec.timestamp + 1), [key_of(0)], serial=2))
    async with served(settings("signer", network=str(new))) as (signer, _):
        seeds = [signer.transport.addresses[0].partition("/p2p/")[0] + f"/p2p/{founder_id}"]
        old.write_bytes(signed_file(spec, [key_of(0)], seeds=seeds))
        async with served(settings("late", network=str(old))) as (late, _):
            await until(lambda: late.sync.forks.has_split(founder_id))
            await until(lambda: late.follower.file.serial == 2)
            assert "restart it" in late.follower.hold(late.chain.slot + 1)


@pytest.mark.slow
async def test_a_running_node_notices_a_new_and_a_cancelled_upgrade_by_itself(tmp_path, monkeypatch):
    monkeypatch.setattr(public_network, "POLL_SECONDS", 0.05)
    monkeypatch.setattr(public_network, "REFRESH_SECONDS", 0.2)
    spec, _, settings = founded(tmp_path)
    source = tmp_path / "source.json"
    source.write_bytes(signed_file(spec, [key_of(0)]))
    async with served(settings("node", network=str(source))) as (node, _):
        source.write_bytes(signed_file(spec, [key_of(0)], serial=2, upgrades=unknown(spec.timestamp + 1)))
        await until(lambda: node.follower.hold(1))
        source.unlink()
        cancelling = parse_network_file(signed_file(spec, [key_of(0)], serial=3), None)
        store_newest(node.folder.path / FILE_NAME, cancelling)
        await until(lambda: not node.follower.hold(1))
