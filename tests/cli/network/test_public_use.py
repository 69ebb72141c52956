"""A stranger joins a public network by its file: `network use`, the daily refresh, and `mine --network`."""

import asyncio
import json
import os
import threading
import time
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from noria.account.providers import public_network
from noria.account.providers.light.folder import read_folder
from noria.account.providers.local_network import NoNode
from noria.account.providers.network_access import open_requester_access
from noria.account.providers.public_network import CHECKED, COPY, NeedsUpdate
from noria.account.providers.saved_network import load_network
from noria.execution.spec.upgrades import Upgrade
from noria.light.genesis import genesis_root_of
from noria.primitives.types import NOR
from tests.cli.command import assert_one_line_error
from tests.cli.network.strangers import CONTACT, finish_refreshes
from tests.cli.network.strangers import mine as mine
from tests.cli.network.strangers import stranger as stranger
from tests.network.public_files import PEER, SEED

pytestmark = pytest.mark.long
MOVED = f"/dns4/localhost/tcp/2/p2p/{PEER}"


@pytest.fixture
def joined(stranger):
    assert stranger.run("network", "use", stranger.line).returncode == 0
    return stranger


def test_use_reports_what_the_faucet_has_really_paid(stranger):
    stranger.pays = 0
    assert_one_line_error(stranger.run("network", "use", stranger.line), 1, "is saved", "empty", CONTACT)
    stranger.pays = NOR
    done = stranger.run("network", "use", stranger.line)
    assert "The faucet has paid 1 NOR" in done.stdout
    assert "default budget needs 3 NOR" in done.stderr
    stranger.pays = 7 * NOR
    done = stranger.run("network", "use", stranger.line)
    assert "The faucet has paid 7 NOR. Your wallet contains 8 NOR" in done.stdout
    assert "warning" not in done.stderr
    assert "faucet" not in stranger.run("network", "use", stranger.line).stdout
    assert_one_line_error(stranger.run("network", "invite"), 1, "is a public network")


def test_a_checkpoint_that_the_user_has_saved_reaches_the_light_client(joined):
    (Path(load_network().folder) / "checkpoint").write_text(f"7:0x{'ab' * 32}\n")
    assert joined.run("network", "use", joined.line).returncode == 0
    access = asyncio.run(open_requester_access(None, joined.warnings.append))
    assert read_folder(Path(access.url)).checkpoint.epoch == 7


def test_an_unusable_network_is_not_selected(stranger):
    for argument, code, words in (
        (stranger.url, 2, "append #GENESIS_ROOT"),
        (stranger.line[:-1], 2, "64 hexadecimal digits"),
        (f"{stranger.url}#{'0' * 64}", 1, "belongs to the chain"),
        ("network.json", 2, "no file has this path"),
    ):
        assert_one_line_error(stranger.run("network", "use", argument), code, words)
    stranger.dead = {SEED}
    assert_one_line_error(stranger.run("network", "use", stranger.line), 1, "Nothing was selected")
    assert load_network() is None


def test_the_first_use_of_a_path_pins_its_root(stranger):
    Path("file").write_bytes(stranger.publish())
    assert stranger.root.hex() in stranger.run("network", "use", "file").stdout
    other = replace(stranger.spec, gas_limit=stranger.spec.gas_limit + 1)
    Path("file").write_bytes(stranger.publish(other, serial=2))
    assert "belongs to the chain" in stranger.run("network", "use", "file").stderr
    assert load_network().genesis_root == stranger.root
    assert stranger.run("network", "use", f"file#{genesis_root_of(other).hex()}").returncode == 0
    assert load_network().genesis_root == genesis_root_of(other)


def test_the_file_is_refreshed_daily_and_only_by_a_higher_serial(joined):
    first = joined.pages["/network.json"]
    joined.publish(serial=2, seeds=[MOVED], rpc_urls=[joined.url.removesuffix("/network.json")])
    for days_later, seeds in ((0.9, (SEED,)), (1.1, (MOVED,))):
        joined.connect(days_later=days_later)
        finish_refreshes()
        assert joined.connect()[0] == seeds
    assert len(load_network().public.rpc_urls) == 1
    joined.pages["/network.json"] = first
    joined.connect(days_later=2)
    finish_refreshes()
    assert joined.connect()[0] == (MOVED,)
    assert joined.warnings == []


def test_a_job_does_not_wait_for_a_server_that_hangs(joined):
    asked, release = threading.Event(), threading.Event()
    joined.pages["/network.json"] = lambda handler: (asked.set(), release.wait(60))
    try:
        assert joined.connect(days_later=2)[0] == (SEED,)
        assert asked.wait(60)
        assert "network-refresh" in [thread.name for thread in threading.enumerate()]
    finally:
        release.set()
    finish_refreshes()
    assert joined.warnings == []


def test_moved_seeds_and_a_lost_copy_are_fetched_at_once(joined):
    joined.dead = {SEED}
    with pytest.raises(NoNode, match=f"noria network use '{joined.line}'"):
        joined.connect()
    joined.publish(serial=2, seeds=[MOVED])
    assert joined.connect()[0] == (MOVED,)
    (joined.folder / COPY).write_bytes(b"damaged")
    assert joined.connect()[0] == (MOVED,)


def test_a_client_follows_a_fork_or_asks_for_an_update(joined, monkeypatch):
    soon = max(int(time.time()), joined.spec.timestamp) + 1000

    def refreshed(**fields):
        joined.publish(**fields)
        joined.run("network", "use", joined.line)
        return joined.connect()[1]

    forked = replace(joined.spec, forks=(*joined.spec.forks, (joined.last_fork, soon)))
    assert refreshed(spec=forked, serial=2).forks == forked.forks
    assert joined.warnings == []
    assert refreshed(serial=3, upgrades=[Upgrade(soon, ("unknown",), bytes(32))]).forks == joined.spec.forks
    assert "update Noria before then" in joined.warnings[0]
    monkeypatch.setattr(public_network, "time", SimpleNamespace(time=lambda: soon))
    with pytest.raises(NeedsUpdate, match="fork unknown"):
        joined.connect()
    joined.publish(serial=4)  # The founders have called it off.
    assert joined.connect()[1].forks == joined.spec.forks


def test_a_program_that_stays_connected_hears_of_a_fork(joined, monkeypatch):
    monkeypatch.setattr(public_network, "WATCH_SECONDS", 0)

    async def stay():
        await open_requester_access(None, joined.warnings.append)
        joined.publish(serial=2, upgrades=[Upgrade(2**33, ("unknown",), bytes(32))])
        os.utime(joined.folder / CHECKED, (0, 0))
        await asyncio.wait_for(joined.watch, 60)

    asyncio.run(stay())
    [warning] = joined.warnings
    assert "update Noria and restart this program" in warning


def test_a_miner_needs_the_server_only_for_its_first_start(stranger, mine):
    nodes = [mine("--network", stranger.line)]
    stranger.pages.clear()
    (stranger.folder / COPY).unlink()
    nodes += [mine("--network", stranger.line), mine()]
    for node in nodes:
        assert (node.config.network, node.config.bootstrap) == (stranger.line, ())
        assert (node.target.peers, node.target.public.contact) == ((SEED,), CONTACT)
    assert_one_line_error(stranger.run("mine", "--dir", "new", "--network", stranger.line), 1, "404")


def test_a_miner_takes_the_saved_name_and_never_changes_its_chain(joined, mine):
    other = replace(joined.spec, gas_limit=joined.spec.gas_limit + 1)
    Path(joined.spec.name).write_bytes(joined.publish(other))
    joined.pages.clear()
    assert mine("--network", joined.spec.name).config.network == joined.line
    done = joined.run("mine", "--network", joined.spec.name)
    assert f"write ./{joined.spec.name}" in done.stdout + done.stderr
    assert_one_line_error(joined.run("mine", "--network", f"./{joined.spec.name}"), 2, "another genesis")
    assert_one_line_error(joined.run("mine", "--network", joined.line, "--spec", "x"), 2, "remove --spec")


def test_a_systemd_unit_keeps_the_root(stranger):
    done = stranger.run("service", "print", "mine", "--network", stranger.line)
    assert f'"--network" {json.dumps(stranger.line)}' in done.stdout
