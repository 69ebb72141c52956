"""Consent to native code, and the members of a group, with real processes on loopback."""

import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from noria.cli.mining.native import NativeOptions
from noria.node.config_sources import load_config
from noria.node.errors import InvalidConfiguration
from noria.operate.miner.folder import read_account
from noria.operate.network.group.folder import load_member
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import BadArgument
from tests.cli.command import LIMIT_SECONDS, NORIA, assert_one_line_error, noria, unwrapped
from tests.cli.network import computers
from tests.cli.network.balances import balance
from tests.cli.network.computers import LOCAL, QUICK_FOUNDER, Computer, Computers, line_with
from tests.native.jails import require_jail

computer = computers.computer
ADA = "0x70997970C51812dc3A010C7d01b50e0d17dc79C8"
MINER = {
    "miner_keystore": "key",
    "miner_address": ADA,
    "password_file": "password",
    "miner_account_keystore": "accounts",
}


def is_admitted(user: Computer) -> bool:
    return user.status()["members"]["wallet"]


@pytest.mark.long
@pytest.mark.usefixtures("runtime")
def test_invitations_admit_and_founders_expel(computer: Computers) -> None:
    require_jail()
    founder, late, laptop = map(computer, ("founder", "late", "laptop"))
    program = [sys.executable, "-c", QUICK_FOUNDER]
    creating = founder.start("create", "uni", "--machines", "1", "--native", *LOCAL, program=program)
    output = creating.communicate(timeout=LIMIT_SECONDS)[0]
    assert creating.returncode == 0, output
    assert "kernel bug" in output
    assert "can take 25000000 NOR" in output
    line, flag = output.partition("noria network join ")[2].split()[:2]
    assert flag == "--native"
    assert "1 miner and your wallet. This machine runs it." in unwrapped(founder.output("status"))

    assert "runs none, unless" in late.output("join", line, *LOCAL)
    miner = checksum_address(read_account(late.folder).address)
    seen = late.status()
    assert (seen["native"], seen["members"]["miners"][1:], seen["members"]["wallet"]) == (
        False,
        [miner],
        True,
    )
    assert_one_line_error(late.run("admit", ADA), 1, "no founder")
    issued = late.run("invite")
    assert "--native" in issued.stdout
    assert "no founder" in issued.stderr
    assert_one_line_error(founder.run("expel", seen["members"]["miners"][0]), 1, "is a founder")

    laptop.output("use", line)
    assert is_admitted(laptop)
    wallet = noria("wallet", "address", environment=laptop.environment).stdout.strip()
    founder.output("expel", wallet)
    refused = laptop.run("use", line)
    assert "has expelled" in refused.stderr
    assert f"noria network admit {wallet}" in refused.stderr
    assert founder.output("admit", wallet) == f"{wallet} is a member.\n"
    assert is_admitted(laptop)

    assert "are expelled" in founder.output("invite", "--revoke", line)
    assert not is_admitted(laptop)
    assert miner not in founder.status()["members"]["miners"]
    assert is_admitted(founder)
    founder.output("up", "--no-native")
    assert not load_member(founder.folder).runs_native
    assert "This machine runs none." in unwrapped(founder.output("status"))


@pytest.mark.soak
@pytest.mark.usefixtures("runtime")
def test_a_local_network_admits_and_fills_the_wallet(computer: Computers) -> None:
    require_jail()
    user, settings = computer("user"), Path("noria-network/node-1.toml")
    user.stack.callback(user.run, "down")
    user.output("up", "--nodes", "1", "--units", "1", "--until", "nothing")
    assert "native" not in tomllib.loads(settings.read_text())
    assert "can run native code here" in user.run("up", "--native", "--native-storage", "2").stderr
    assert balance(user) == "20000 NOR"
    assert {"native": True, "native_storage_mb": 2_048}.items() <= tomllib.loads(settings.read_text()).items()
    mining = user.start("--native", "--cores", "1", command="mine")
    assert "noria network admit 0x" in line_with(mining, "gets no native work")
    mining.terminate()
    mining.communicate(timeout=LIMIT_SECONDS)
    user.output("up", "--no-native", "--until", "nothing")
    assert not any(name.startswith("native") for name in tomllib.loads(settings.read_text()))


@pytest.mark.long
@pytest.mark.parametrize("words", ["network up", "network create uni --machines 1", "mine", "node"])
def test_without_a_jail_nothing_is_created(computer: Computers, tmp_path: Path, words: str) -> None:
    environment = computer("user").environment | {"PATH": str(tmp_path / "empty")}
    done = subprocess.run(
        [*NORIA, *words.split(), "--native"],
        env=environment,
        capture_output=True,
        text=True,
        timeout=LIMIT_SECONDS,
        check=False,
    )
    assert_one_line_error(done, 1, "bubblewrap")
    assert list(tmp_path.iterdir()) == []


@pytest.mark.slow
def test_settings_last_until_consent_is_withdrawn(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    require_jail()
    keys = tmp_path / "keys"
    saved = NativeOptions(native_for=[f"{ADA.lower()}, {ADA}"]).settings(keys)
    assert saved == {"native": True, "native_for": [ADA, ADA]}
    assert "kernel bug" in capsys.readouterr().err
    assert NativeOptions().settings(keys, saved) == saved
    # A repeated --native must not open the machine to all members.
    assert NativeOptions(native=True).settings(keys, saved) == saved
    assert not any(NativeOptions(native=False).settings(keys, saved).values())
    with pytest.raises(BadArgument, match="could then read"):
        NativeOptions(native=True, native_paths=[tmp_path]).settings(keys)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (NativeOptions(native_for=["everybody"]), "--native-for"),
        (NativeOptions(native_for=[""]), "--native-for"),
        (NativeOptions(native=False, native_for=[ADA]), "need --native"),
        (NativeOptions(native_storage=1 << 30), "need --native"),
        (NativeOptions(native=True, native_pythons=["no-such-python"]), "is not a program"),
    ],
)
def test_invalid_options_are_refused(options: NativeOptions, message: str, tmp_path: Path) -> None:
    with pytest.raises(BadArgument, match=message):
        options.settings(tmp_path)


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ({"native": True}, "needs a miner"),
        (MINER | {"native_for": ["*"]}, "native_for"),
        (MINER | {"native_paths": ["opt"]}, "not an absolute path"),
        (MINER | {"native_storage_mb": 1}, "out of bounds"),
    ],
)
def test_invalid_settings_are_refused(flags: dict, message: str) -> None:
    with pytest.raises(InvalidConfiguration, match=message):
        load_config(None, {}, flags)
