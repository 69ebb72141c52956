"""A group without the newest forks adopts them, with real processes on loopback."""

import math
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from noria.account.providers.endpoint import Endpoint
from noria.execution.spec.chain_spec import ChainSpec
from noria.operate.network.group.folder import load_member, running_pid
from noria.primitives.times import DAY_SECONDS, format_iso_time
from tests.cli.command import LIMIT_SECONDS, assert_one_line_error, file_with, noria
from tests.cli.network.computers import LOCAL, Computer, Computers, computer, line_with  # noqa: F401
from tests.node.networks import wait_for

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200), pytest.mark.usefixtures("runtime")]

EPOCH_SECONDS = 8
WAIT_SECONDS = 300
OLD_FOUNDER = f"""
import dataclasses, sys
from noria.node.devnet import founding
from noria.node.group import genesis
from noria.cli.main import main
founding.FORKS_AT_GENESIS = founding.FORKS_AT_GENESIS[:5]
leak = int(sys.argv.pop(1))
genesis.PARAMETERS = dataclasses.replace(genesis.PARAMETERS, epoch_slots={EPOCH_SECONDS}, leak_epochs=leak)
main()
"""
"""The command, which here founds a chain with short epochs and the forks of 0.2.0."""
IMPATIENT = """
from noria.operate.network.group import process
from noria.operate.network.upgrade import members
from noria.cli.main import main
process.ALONE_SECONDS = members.ANSWER_SECONDS = 2
main()
"""
"""The command, which here does not wait long for members that are gone."""


def run_alone(member: Computer, *words: str) -> str:
    child = member.start(*words, program=[sys.executable, "-c", IMPATIENT])
    output, _ = child.communicate(timeout=WAIT_SECONDS)
    assert child.returncode == 0, output
    return output


def found(founders: Sequence[Computer], leak_epochs: int) -> None:
    def start(founder: Computer, *words: str) -> subprocess.Popen[str]:
        child = subprocess.Popen(
            [sys.executable, "-c", OLD_FOUNDER, str(leak_epochs), "network", *words, *LOCAL],
            env=os.environ | founder.environment,
            text=True,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        founder.stack.enter_context(child)
        founder.stack.callback(child.kill)
        return child

    creating = start(founders[0], "create", "uni", "--machines", str(len(founders)))
    line = line_with(creating, "noria network join").split()[-1]
    for child in [creating, *(start(founder, "join", line) for founder in founders[1:])]:
        assert child.wait(WAIT_SECONDS) == 0, child.communicate()


def spec_of(member: Computer) -> ChainSpec:
    return ChainSpec.load(member.folder / "node" / "chain.json")


def call(member: Computer, method: str, *params: object) -> Any:
    return Endpoint(load_member(member.folder).url).call(method, *params)


def block_seconds(member: Computer, name: str) -> int:
    return int(call(member, "eth_getBlockByNumber", name, False)["timestamp"], 16)


def await_block(member: Computer, name: str, seconds: int) -> None:
    wait_for(f"a {name} block from {seconds}", lambda: block_seconds(member, name) >= seconds, WAIT_SECONDS)


def in_mid_epoch(member: Computer, earliest: float) -> int:
    genesis = spec_of(member).timestamp
    return genesis + EPOCH_SECONDS * math.ceil((earliest - genesis) / EPOCH_SECONDS) + EPOCH_SECONDS // 2


def address(member: Computer) -> str:
    return f"127.0.0.1:{load_member(member.folder).port}"


def problems(member: Computer) -> str:
    return "\n".join(member.status()["problems"])


def await_problem(member: Computer, words: str) -> None:
    def check() -> bool:
        assert words in (text := problems(member)), text
        return True

    wait_for(words, check, WAIT_SECONDS, pause=2)


def run_job(user: Computer, folder: Path, number: int) -> None:
    script = file_with(folder / "script.py", "def main(x):\n    return x * 1111\n")
    inputs = file_with(folder / "in.jsonl", f"{number}\n")
    job = noria("job", "run", script, "--map", inputs, environment=user.environment)
    assert str(number * 1111) in job.stdout, job


@pytest.mark.soak
def test_a_running_group_upgrades_with_a_late_member(computer: Computers, tmp_path: Path) -> None:  # noqa: F811
    *members, laptop = map(computer, ("first", "second", "third", "late", "laptop"))
    first, second, third, late = members
    found(members, leak_epochs=1000)
    laptop.output("use", first.output("invite").split()[-1])
    for machine in (first, laptop):
        assert "a miner can be paid twice" in problems(machine)
    released = spec_of(first)

    # The first member picks a time, and the next one adopts it.
    begun = time.time()
    done = first.run("upgrade")
    took, tomorrow = time.time() - begun, spec_of(first).forks[-1][1]
    assert begun + DAY_SECONDS <= tomorrow <= time.time() + DAY_SECONDS + 60
    assert f"noria network upgrade --at {format_iso_time(tomorrow)}" in done.stdout, done
    assert f"{address(late)} lacks the forks" in done.stderr
    await_problem(second, "this node lacks a fork that begins at")
    second.output("upgrade")
    assert spec_of(second) == spec_of(first)
    await_problem(first, f"{', '.join(sorted(map(address, (third, late))))} must still schedule the fork")

    # Different times stop the command.
    second.output("upgrade", "--at", str(tomorrow + 60))
    times = map(format_iso_time, (tomorrow, tomorrow + 60))
    assert_one_line_error(third.run("upgrade"), 1, "the schedules differ", *times)
    assert "no longer has the fork" in second.output("upgrade", "--cancel")
    assert spec_of(second) == spec_of(third) == released

    # One command is killed while the node is down, and a second one meets it.
    seconds = in_mid_epoch(first, time.time() + 20 + 4 * took)
    killed = third.start("upgrade", "--at", str(seconds))
    line_with(killed, "stopping this machine's node")
    killed.send_signal(signal.SIGSTOP)
    assert_one_line_error(third.run("upgrade"), 1, "another upgrade")
    killed.kill()
    killed.wait(LIMIT_SECONDS)
    for child in [member.start("upgrade", "--at", format_iso_time(seconds)) for member in members[:3]]:
        assert child.wait(WAIT_SECONDS) == 0, child.communicate()

    # Three of four finalise the new rules. The fourth keeps signing on its own branch, and nobody bans it.
    await_block(first, "finalized", seconds)
    await_block(late, "latest", seconds)
    await_problem(late, "this node lacks a fork that has begun")
    assert f"{address(late)} must still schedule" in problems(first)
    assert_one_line_error(first.run("upgrade", "--cancel"), 1, "nothing to cancel")
    assert_one_line_error(
        first.run("upgrade", "--at", str(seconds + 9), "--yes"), 2, "no member that answers"
    )
    pid = running_pid(late.folder)
    assert_one_line_error(late.run("upgrade"), 2, "follow other rules", "3 of 3 other members", "--yes")
    assert running_pid(late.folder) == pid
    late.output("down")
    kept = [late.folder / "miner.key.json", *late.folder.glob("node/work/*/*"), late.folder / "node/identity"]
    assert "now syncs again" in late.output("upgrade", "--yes")
    assert all(path.exists() for path in kept)
    await_block(late, "finalized", block_seconds(first, "finalized"))
    final = call(late, "eth_getBlockByNumber", "finalized", False)
    assert call(first, "eth_getBlockByNumber", final["number"], False)["hash"] == final["hash"]
    for member in members:
        log = (member.folder / "node.log").read_text()
        assert "peer_banned" not in log
        assert "offence_noticed" not in log
    assert "fork" not in problems(first)

    # The laptop's saved specification lacks the forks.
    run_job(laptop, tmp_path, 7)
    assert "paid twice" not in problems(laptop)

    # A member that leaves no longer counts, even in the last final epoch.
    miner = call(late, "noria_status")["miner"]["address"]
    leaving = late.start("down", "--remove", "--dir", str(late.folder), "--yes")
    output, _ = leaving.communicate(timeout=WAIT_SECONDS)
    assert leaving.returncode == 0, output
    assert "absent machine" not in output
    assert not late.folder.exists()

    def voters() -> list[str]:
        epoch = call(first, "noria_finality")["finalised"]["epoch"]
        return [row["address"] for row in call(first, "noria_weights", epoch)["miners"]]

    assert miner not in voters()
    assert len(voters()) == 3


@pytest.mark.soak
def test_a_halted_group_makes_final_blocks_again(computer: Computers) -> None:  # noqa: F811
    gone, returning = members = [computer("gone"), computer("returning")]
    found(members, leak_epochs=4)
    lost, miner = (call(member, "noria_status")["miner"]["address"] for member in members)
    returning.output("down")

    def is_dropped() -> bool:
        epoch = call(gone, "noria_status")["headSlot"] // EPOCH_SECONDS
        return miner not in [row["address"] for row in call(gone, "noria_weights", epoch)["miners"]]

    # The only active miner leaves for good, just after the other one has got its blocks.
    wait_for("the absent founder's removal", is_dropped, WAIT_SECONDS)
    gone.output("down")
    shutil.rmtree(returning.folder / "node" / "store")
    shutil.copytree(gone.folder / "node" / "store", returning.folder / "node" / "store")
    for file in returning.folder.glob("node/blocks.sqlite*"):
        file.unlink()
    for file in gone.folder.glob("node/blocks.sqlite*"):
        shutil.copy(file, returning.folder / "node")
    run_alone(returning, "up")
    halted, epoch = block_seconds(returning, "latest"), call(returning, "noria_epoch")
    wait_for("two epochs", lambda: call(returning, "noria_epoch") > epoch + 2, WAIT_SECONDS)
    assert block_seconds(returning, "latest") == halted

    seconds = in_mid_epoch(returning, time.time() + EPOCH_SECONDS)
    assert f"warning: {address(gone)} does not answer" in run_alone(
        returning, "upgrade", "--at", str(seconds)
    )
    # A lone survivor cannot tell whether it was restored from a backup.
    wait_for("held votes", lambda: "resume-signing" in str(call(returning, "noria_status")), WAIT_SECONDS)
    word = noria("miner", "resume-signing", "--yes", environment=returning.environment)
    assert word.returncode == 0, word
    returning.output("lost", lost, "--yes")
    await_block(returning, "finalized", seconds)
    assert call(returning, "noria_miner", miner)["weight"] > 0
