"""What the commands say about a split and its causes, and how they heal it."""

import asyncio
import os
import shutil
import signal
import sys

import httpx
import pytest

from noria.account.providers.endpoint import Endpoint
from noria.account.providers.light.splits import OTHER_CHAIN
from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.members import is_member
from noria.operate.network.group.folder import load_member, running_pid
from noria.operate.network.group.releases import LACKS_HANDOVER, split_risks
from noria.primitives.addresses import checksum_address, parse_address
from tests.cli.command import LIMIT_SECONDS, assert_one_line_error, file_with, noria, unwrapped
from tests.cli.network.computers import LOCAL, QUICK_FOUNDER, line_with
from tests.cli.network.computers import computer as computer
from tests.node.networks import wait_for
from tests.releases import NEW_AGENT, OLD_AGENT, OWN_AGENT, UPDATE_HERE, UPDATE_THERE

SHORT_DAY = [sys.executable, "-c", QUICK_FOUNDER.replace("**", "leak_epochs=8, **")]
SPLIT_SECONDS = 400


def test_other_and_unknown_releases_are_told_apart():
    agents = [OLD_AGENT, OWN_AGENT, NEW_AGENT, "noria/x", "other/v0.1"]
    members = {str(number): bytes([number]) * 20 for number in range(6)}
    announced = {str(number): (agent, "/ip4/192.0.2.1/tcp/1") for number, agent in enumerate(agents)}
    risks = split_risks(members, announced | {"stranger": announced["0"]}, {"handover": 0})
    assert risks.problems == [
        f"member {checksum_address(members[peer])} at /ip4/192.0.2.1/tcp/1 {problem}"
        for peer, problem in (("0", UPDATE_THERE), ("2", UPDATE_HERE))
    ]
    assert risks.unknown == [checksum_address(members[peer]) for peer in "345"]
    assert split_risks({}, {}, {}).problems == [LACKS_HANDOVER]


def node_of(machine):
    return Endpoint(load_member(machine.folder).url).call("noria_status")


def is_member_at(machine, account):
    async def ask():
        async with RpcAccess(load_member(machine.folder).url) as access:
            return await is_member(access, account)

    return asyncio.run(ask())


@pytest.mark.soak
@pytest.mark.timeout(1200)
@pytest.mark.usefixtures("runtime")
def test_two_founders_that_declare_each_other_lost_split_and_rejoin(computer, tmp_path):
    winner, loser, laptop, guest = map(computer, ("winner", "loser", "laptop", "guest"))
    creating = winner.start("create", "uni", "--machines", "2", *LOCAL, program=SHORT_DAY)
    line = line_with(creating, "noria network join").split()[-1]
    for child in (creating, loser.start("join", line, *LOCAL, program=SHORT_DAY)):
        assert child.wait(SPLIT_SECONDS) == 0, child.communicate()
    wait_for("finality", lambda: node_of(loser)["finalised"]["epoch"] > 1, SPLIT_SECONDS)
    peer = node_of(winner)["peerId"]
    assert "chain already" in loser.output("rejoin", peer)
    guests_line = loser.output("invite").split()[-1]
    guest.output("use", guests_line)
    account = parse_address(noria("wallet", "address", environment=guest.environment).stdout.strip())
    wait_for("the admission", lambda: is_member_at(winner, account), SPLIT_SECONDS)
    admitted = node_of(winner)["epoch"]
    wait_for("its finality", lambda: node_of(winner)["finalised"]["epoch"] > admitted, SPLIT_SECONDS)

    def block(text):
        (loser.folder / "node" / "blocked-peers").write_text(text)
        os.kill(running_pid(loser.folder), signal.SIGHUP)

    block(peer)
    epoch = node_of(loser)["epoch"]
    for own, other in ((winner, loser), (loser, winner)):
        wait_for("the stall", lambda own=own: node_of(own)["stall"], SPLIT_SECONDS)
        miner = node_of(other)["miner"]["address"]
        assert [each.lower() for each in own.status()["unknown_releases"]] == [miner]
        own.output("lost", miner, "--yes")
    # Only the chain that will be given up gets this expulsion.
    loser.output("invite", "--revoke", guests_line)
    assert "Your wallet contains" in laptop.output("use", loser.output("invite").split()[-1])
    for own in (winner, loser):
        wait_for(
            "its own chain", lambda own=own: node_of(own)["finalised"]["epoch"] > epoch + 2, SPLIT_SECONDS
        )
    block("")
    for own in (winner, loser):
        wait_for("the report", lambda own=own: node_of(own)["split"], SPLIT_SECONDS)
        assert "has split" in httpx.get(f"{load_member(own.folder).url}/health", trust_env=False).text
    for own in (winner, loser, laptop):
        assert "has split" in unwrapped(own.run("status").stderr)
        assert "has split" in unwrapped(noria("status", environment=own.environment).stderr)

    assert (is_member_at(winner, account), is_member_at(loser, account)) == (True, False)
    assert_one_line_error(loser.run("rejoin", node_of(loser)["peerId"]), 2, "is this machine")
    refused = loser.run("rejoin", peer)
    assert "gives up its blocks from number" in refused.stderr
    assert "nothing has changed" in refused.stderr
    killed = loser.start("rejoin", peer, "--yes")
    old = loser.folder / "node" / "old-chain-1"
    wait_for("the move", old.exists, LIMIT_SECONDS)
    killed.kill()
    loser.output("rejoin", peer, "--yes")
    assert list(old.parent.glob("old-chain*/blocks.sqlite")) == [old / "blocks.sqlite"]
    wait_for("its votes", lambda: node_of(loser)["miner"]["votes"] > 1, SPLIT_SECONDS)
    for own in (winner, loser):
        assert node_of(own)["split"] is None
        assert not node_of(own)["miner"]["standing"]["fault"]
        wait_for("the second expulsion", lambda own=own: not is_member_at(own, account), SPLIT_SECONDS)

    assert "discarded" in laptop.output("rejoin", node_of(loser)["peerId"], "--yes")
    script = file_with(tmp_path / "script.py", "def main():\n    return 7 * 1111\n")
    job = noria("job", "run", script, environment=laptop.environment)
    assert "7777" in job.stdout, job


@pytest.mark.soak
@pytest.mark.timeout(1200)
@pytest.mark.usefixtures("runtime")
def test_a_group_of_one_is_restored_from_its_folder_and_its_laptop_says_so(computer, tmp_path):
    founder, laptop = map(computer, ("founder", "laptop"))

    def finalise(epochs):
        goal = node_of(founder)["epoch"] + epochs
        wait_for("finality", lambda: node_of(founder)["finalised"]["epoch"] > goal, SPLIT_SECONDS)

    founder.found_alone()
    line = founder.output("invite").split()[-1]
    founder.output("down")
    shutil.copytree(founder.folder, tmp_path / "backup")
    founder.output("up")
    finalise(0)
    laptop.output("use", line)
    assert OTHER_CHAIN not in noria("price", environment=laptop.environment).stderr
    founder.output("down")
    shutil.rmtree(founder.folder)
    shutil.copytree(tmp_path / "backup", founder.folder)
    founder.output("up")
    # The new chain outgrows the old one, so only a block can show the difference.
    finalise(5)
    assert OTHER_CHAIN in noria("price", environment=laptop.environment).stderr


DELETING = """
import pathlib, sys
if "serve" in sys.orig_argv:
    from noria.chain.blocks.store import BlockStore
    from noria.node.sync import long_absence, peer_heads
    long_absence.ABSENCE_SECONDS = peer_heads.BLOCKHASH_DEPTH = 8
    stored = BlockStore.first_signed.fget
    oldest = pathlib.Path.home() / "oldest"
    BlockStore.first_signed = property(lambda it: int(oldest.read_text()) if oldest.exists() else stored(it))
"""
"""A node for which seconds are a long absence, and which serves no block below the height in a file."""


@pytest.mark.soak
@pytest.mark.timeout(1200)
@pytest.mark.usefixtures("runtime")
def test_up_starts_at_a_checkpoint_after_a_long_absence(computer, tmp_path, monkeypatch):
    file_with(tmp_path / "sitecustomize.py", DELETING)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    founder, member = map(computer, ("founder", "member"))
    founder.found_alone()
    founder.output("down")
    assert founder.start("up").wait(SPLIT_SECONDS) == 0
    joining = member.start("join", founder.output("invite").split()[-1], *LOCAL)
    assert joining.wait(SPLIT_SECONDS) == 0, joining.communicate()
    wait_for("its votes", lambda: node_of(member)["miner"]["votes"], SPLIT_SECONDS)
    before = node_of(member)
    member.output("down")

    oldest = before["headHeight"] + 20
    wait_for(
        "later blocks", lambda: node_of(founder)["finalised"]["epoch"] > before["epoch"] + 4, SPLIT_SECONDS
    )
    (founder.home / "oldest").write_text(str(oldest))
    returning = member.start("up")
    output, _ = returning.communicate(timeout=SPLIT_SECONDS)
    assert returning.returncode == 0, output
    assert f"starts at the checkpoint of {node_of(founder)['peerId']}" in output
    after = node_of(member)
    assert after["finalised"]["epoch"] > before["epoch"] + 4
    assert (after["peerId"], after["miner"]["address"]) == (before["peerId"], before["miner"]["address"])
    old = member.folder / "node" / "old-chain-1"
    assert (old / "blocks.sqlite").exists()
    assert not list(old.glob("journal*"))
    assert "left_behind" in (member.folder / "node.log").read_text()
    wait_for("its votes", lambda: node_of(member)["miner"]["votes"], SPLIT_SECONDS)
