"""Only a command that can succeed with a new account creates a wallet."""

import shlex
from unittest.mock import AsyncMock

import pytest

from noria.primitives.errors import OperationError
from tests.cli.command import assert_one_line_error, noria_here
from tests.cli.command_tree import flags, tree
from tests.cli.paying_commands import PAYING, SIGNED, files  # noqa: F401

pytestmark = pytest.mark.slow

ARGUMENTS = PAYING | {
    "app logs": "notes",
    "app exec": "notes flask",
    "app rollback": "notes",
    "app rescue": "notes",
    "app restart": "notes",
    "app backup": "notes new.tar",
}
NEEDING = {
    *("send", "program publish", "oracle post", "oracle fund", "oracle claim", "oracle mirror"),
    *("child deposit", "child withdraw", "child claim", "child leave", "child force", "child deliver"),
    *("child collect", "child follow", "child retire"),
    *("data ask", "data serve", "data price", "data close"),
    *("app logs", "app rollback", "app backup", "app restore", "app top-up", "app close", "app exec"),
    "app rescue",
    "app restart",
}
"""They act for an account that has money or owns something."""
BEGINNING = {
    "child start": ("shop", "3"),
    "child take": ("shop", None),
    "deploy": ("public --name notes --budget 50NOR", "public --name notes"),
    "oracle feed": (PAYING["oracle feed"], None),
    "oracle serve": ("source.json", "source.json --feed T"),
    "oracle gateway": (PAYING["oracle gateway"], None),
    "oracle ask": ("source.json", None),
    "oracle publish": ("source.json", None),
    "data publish": ("a.csv", "--resume cardio --dir sets"),
    "data requests": ("", "--refund"),
    "app list": ("", None),
    "child status": ("shop", None),
    "wallet balance": ("", None),
}
"""Arguments with which a faucet pays or nothing is spent, and arguments that need an earlier account."""
FIRST_USE = {
    *("wallet new", "wallet address", "wallet faucet", "job run", "job submit", "model serve"),
    *("network up", "network use", "network create", "network join"),
}
"""They create the wallet, and a faucet or an invitation fills it. Their own tests begin without one."""
FOR_A_STORED_JOB = {"job cancel", "job collect", "job dispute"}
"""They demand the job's owner."""
WITH_OR_WITHOUT = {"app status", "app get", "app open"}
"""They show more with an account, and create none."""
WITHOUT_WALLET = {
    *("job disputes", "job list", "job show", "job explain", "job logs", "job receipts"),
    *("run", "example", "price", "web", "court show", "receipt verify", "program inspect", "program list"),
    *("runtime list", "runtime install", "runtime export", "runtime import", "runtime verify"),
    *("data try", "data approve", "data revoke", "data release", "data log", "data list"),
    *("data sample", "data script", "data rules"),
    *("app run", "model import", "model install", "model key", "model offer", "model list", "model remove"),
    *("account new", "account list", "account import", "mine", "agent", "relay", "node", "doctor", "dev"),
    *("miner resume", "miner leave-app", "miner key", "miner register", "miner update", "miner unbond"),
    *("miner resume-signing", "miner end-job", "miner prune"),
    *("miner withdraw", "miner wake", "miner status", "miner earnings", "miner exit", "miner ticket"),
    *("miner test-batch", "status"),
    *("miner oracle status", "miner oracle leave", "miner oracle join", "miner bond"),
    *("enclave check", "enclave build", "enclave list", "enclave verify"),
    *("network status", "network down", "network logs", "network kill-node", "network partition"),
    *("network forget", "network invite", "network serve", "network admit", "network expel"),
    *("network members", "network project", "conda lock"),
    *("network retire", "network upgrade", "network publish", "network sign"),
    *("network lost", "network rejoin"),
    *("chain verify", "chain compact", "chain checkpoint", "chain upgrade"),
    *("config show", "service print", "evm statetest", "child list", "child add"),
    *("child approve", "child rotate"),
    *("oracle list", "oracle request", "oracle verify", "oracle explain", "oracle new", "oracle try"),
}
"""They sign nothing, or with the key of a miner or a node."""


async def give_up(node, report):
    raise OperationError("no node answers")


@pytest.fixture
def run(files, no_node, tmp_path, capsys, monkeypatch):  # noqa: F811
    (files / "public").mkdir(exist_ok=True)
    (files / "public/index.html").write_text("Hello")
    monkeypatch.chdir(files)
    monkeypatch.setenv("NORIA_WALLET", str(tmp_path / "farmer"))
    monkeypatch.setattr("logging.basicConfig", lambda **_: None)
    monkeypatch.setattr("noria.operate.servers.child_server.run", lambda command, *_: command.close())
    for module in ("serve", "gateway"):
        monkeypatch.setattr(f"noria.cli.oracle.{module}.await_node", give_up)
    for module in ("ask", "publish"):
        monkeypatch.setattr(f"noria.cli.oracle.{module}.check_source", AsyncMock())
    return lambda command, words: noria_here(capsys, *shlex.split(f"{command} {words}".replace(SIGNED, "")))


def test_every_command_has_decided_whether_it_creates_a_wallet():
    commands = {path: each for path, each in tree().items() if not hasattr(each, "commands")}
    decided = [*NEEDING, *BEGINNING, *FIRST_USE, *FOR_A_STORED_JOB, *WITH_OR_WITHOUT, *WITHOUT_WALLET]
    assert sorted(commands) == sorted(decided)
    signing = {path for path, each in commands.items() if "--private-key-file" in flags(each, hidden=False)}
    with_account = {*NEEDING, *BEGINNING, *WITH_OR_WITHOUT}
    assert {path for path in signing if not path.startswith("miner ")} <= with_account


@pytest.mark.parametrize(
    ("command", "words"),
    [(command, ARGUMENTS[command]) for command in sorted(NEEDING)]
    + [(command, later) for command, (_, later) in BEGINNING.items() if later]
    + [("send", PAYING["send"] + " --child shop")],
)
def test_a_command_that_spends_or_withdraws_names_the_missing_wallet(run, command, words, tmp_path):
    assert_one_line_error(run(command, words), 1, f"there is no wallet in {tmp_path / 'farmer'}")
    assert not (tmp_path / "farmer").exists()


@pytest.mark.parametrize("command", BEGINNING)
def test_a_command_that_begins_an_account_says_so_once(run, command, tmp_path):
    line = f"created a new wallet in {tmp_path / 'farmer'}\n"
    assert line in run(command, BEGINNING[command][0]).stderr
    assert line not in run(command, BEGINNING[command][0]).stderr
