"""The market commands on a small network of real node processes."""

import hashlib
import json
import re
import signal
import subprocess
import time
import warnings
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest
from PIL import Image

from examples.render import render
from noria.account.providers.saved_network import GroupNetwork, save_network
from noria.execution.accounts import dev_accounts
from noria.execution.spec.parameters import DEVNET
from noria.node.devnet.processes import running
from noria.operate.miner.events import HEALTH_EVENTS
from noria.operate.miner.folder import KEY
from noria.work.runtimes import installed
from tests.cli.command import (
    LIMIT_SECONDS,
    assert_one_line_error,
    file_with,
    noria,
    noria_here,
    rpc,
    unwrapped,
)
from tests.cli.job.market_events import WAIT_SECONDS, command, events_until
from tests.cli.market_network import User, running_network
from tests.cli.terminal import on_a_terminal
from tests.client.runtime import python_runtime, share_cache
from tests.examples.small_render import SMALL_FUEL, SMALL_SHA256
from tests.work.modules import ECHO

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

SCRIPT = """
def main(x):
    print("saw", x)
    if x == "bad":
        raise ValueError("not this")
    return x * x
"""
ADDRESS = re.compile(r"0x[0-9a-fA-F]{40}")
POLL_SECONDS = 0.2
Run = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture(scope="module")
def user(tmp_path_factory: pytest.TempPathFactory) -> Iterator[User]:
    python_runtime()
    home = tmp_path_factory.mktemp("home")
    with running_network(home / "network") as network:
        user = User(network, home)
        end = time.monotonic() + WAIT_SECONDS
        while not has_block(network.nodes[0].rpc_url):
            assert time.monotonic() < end, [network.log(node).read_text()[-2000:] for node in network.nodes]
            time.sleep(POLL_SECONDS)
        yield user
        assert all(running(network, node) is not None for node in network.nodes)


def has_block(url: str) -> bool:
    try:
        return int(rpc(url, "eth_blockNumber"), 16) > 0
    except OSError:
        return False


@pytest.fixture
def run(user: User, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Run:
    """Run the user's commands in this process without changing its logging or warning filters."""
    monkeypatch.setattr("noria.cli.job.running.configure_logging", lambda *_, **__: None)
    for name, value in user.environment.items():
        monkeypatch.setenv(name, value)

    def run_here(*arguments: str | Path) -> subprocess.CompletedProcess[str]:
        with warnings.catch_warnings():
            warnings.simplefilter("default")
            return noria_here(capsys, *arguments)

    return run_here


def json_of(done: subprocess.CompletedProcess[str]) -> Any:
    assert done.returncode == 0, done
    return json.loads(done.stdout)


def test_a_wallet_is_made_filled_and_never_overwritten(run: Run) -> None:
    made = json_of(run("wallet", "address", "--json"))
    assert json_of(run("wallet", "balance", "--json"))["address"] == made["address"]
    before = int(json_of(run("wallet", "balance", "--json"))["wei"])
    given = json_of(run("wallet", "faucet", "--amount", "5 NOR", "--json"))
    assert int(given["wei"]) == before + 5 * 10**18
    assert run("wallet", "address").stdout.strip() == made["address"]
    assert_one_line_error(run("wallet", "new"), 1, "has a wallet already", made["address"])
    assert_one_line_error(run("wallet", "faucet", "--amount", "5"), 2, "--amount", "needs one of the units")
    assert_one_line_error(run("wallet", "faucet", "--amount", "99999999 NOR"), 1, "no development account")
    assert_one_line_error(run("wallet", "balance", "me"), 2, "ADDRESS")


def test_prices_are_the_registrys_and_the_miners_own(run: Run) -> None:
    found = json_of(run("price", "--json", "--fuel", "1e12", "--replicas", "2"))
    assert [miner["wei_per_fuel"] for miner in found["miners"]] == [found["floor"]["wei_per_fuel"]] * 2
    assert [(miner["workers"], miner["problem"]) for miner in found["miners"]] == [(1, "")] * 2
    assert found["cost"]["wei"] == str(2 * 10**12 * int(found["median"]["wei_per_fuel"]))
    table = run("price", "--no-load").stdout
    assert len(ADDRESS.findall(table)) == 2
    assert "NOR per 10⁹ fuel" in table
    assert_one_line_error(run("price", "--fuel", "x"), 2, "whole number")


def test_programs_are_published_and_listed(run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    module = tmp_path / "program.wasm"
    module.write_bytes(
        bytes.fromhex("0061736d0100000001040160000003020100070a01065f737461727400000a040102000b")
    )
    run("wallet", "faucet", "--amount", "1 NOR")
    made = json_of(run("program", "publish", module, "--royalty", "7 wei", "--note", "mine\x1b[2J", "--json"))
    assert (made["royalty_wei"], made["action"]) == ("7", "published")
    again = json_of(run("program", "publish", module, "--royalty", "8 wei", "--json"))
    assert again["action"] == "has a new royalty"
    rows = {row["program"]: row for row in json_of(run("program", "list", "--json"))["programs"]}
    assert rows[made["program"]]["royalty_wei"] == "8"
    assert sum(row["pinned"] for row in rows.values()) == 2
    listed = run("program", "list").stdout
    assert "8 wei per fuel" in listed
    assert "\x1b" not in listed
    runtime = python_runtime()
    assert_one_line_error(run("program", "publish", runtime.path), 1, "pinned by the chain")
    text = file_with(tmp_path / "text.wasm", "(module)")
    assert_one_line_error(run("program", "publish", text), 1, "refused by every miner")
    assert_one_line_error(run("program", "publish", module, "--note", "x" * 1025), 2, "1025 bytes")
    monkeypatch.setenv("NORIA_WALLET", str(tmp_path / "stranger"))
    run("wallet", "new")
    assert_one_line_error(run("program", "publish", module), 1, "published by", "already")


def test_a_job_gives_what_this_machine_gives(user: User, run: Run, tmp_path: Path) -> None:
    script = file_with(tmp_path / "script.py", SCRIPT)
    lines = file_with(tmp_path / "in.jsonl", '1\n2\nno json\n[3]\n{"x": 4}\n"bad"\n')
    out, kept = tmp_path / "out.jsonl", tmp_path / "receipts"
    # Use a subprocess: `job cancel` would ask a live process to close the job itself.
    arguments: list[str | Path] = ["--map", lines, "--output", out, "--receipts", kept]
    done = noria("job", "run", script, *arguments, environment=user.environment)
    assert_one_line_error(done, 1, "2 of 6 lines failed")
    assert done.stdout == ""
    assert "job 1 is" in done.stderr
    rows = [json.loads(line) for line in out.read_text().splitlines()]
    here = run("run", script, "--map", lines, "--output", tmp_path / "here.jsonl")
    assert here.returncode == 1
    own = [json.loads(line) for line in (tmp_path / "here.jsonl").read_text().splitlines()]
    assert [{name: row.get(name) for name in ("line", "result", "error", "unit", "log")} for row in rows] == [
        {name: row.get(name) for name in ("line", "result", "error", "unit", "log")} for row in own
    ]
    assert all(len(row["miners"]) == 2 and int(row["cost_wei"]) > 0 for row in rows if "fuel" in row)
    # The resumed run has nothing to do and opens no job.
    again = run("job", "run", script, "--map", lines, "--output", out)
    assert "no job was opened" in again.stderr
    assert "6 done before" in again.stderr

    receipts = sorted(kept.iterdir())
    assert len(receipts) == 5
    checked = run("receipt", "verify", *receipts)
    assert checked.returncode == 0, checked
    assert checked.stdout.count(": valid") == 5

    [job] = json_of(run("job", "list", "--json"))["jobs"]
    assert (job["job"], job["units"], job["done"]) == (1, 5, 5)
    assert job["state"] in ("closing", "closed")
    shown = json_of(run("job", "show", "1", "--json"))
    assert shown["chain"]["state"] in ("closing", "ended")
    assert sum(assignment["units"] for assignment in shown["places"]) == 10
    assert "saw bad" in run("job", "logs").stdout
    assert len(run("job", "receipts").stdout.splitlines()) == 10
    assert "Job 1 is" in run("job", "explain").stdout
    ended = run("job", "cancel")
    assert ended.returncode == 0, ended
    assert json_of(run("job", "show", "--json"))["chain"]["state"] == "ended"

    with web(user) as ask:
        shown = ask("jobs_show", 1)
        assert (shown["results"], shown["chain"]["state"]) == (str(out), "ended")
        raised, *others = ask("jobs_calls", 1)["calls"]
        assert [call["state"] for call in (raised, *others)].count("failed") == 1
        assert re.search("(?s)saw bad.*ValueError: not this", ask("jobs_call", 1, raised["key"])["log"])
        assert ask("noria_account", shown["requester"])["opened"][0]["args"]["budget"] == shown["budget_wei"]
    days = [day for node in user.network.nodes for day in rpc(node.rpc_url, "noria_earningsByDay")["days"]]
    assert sum(day["units"] for day in days) >= 10


@contextmanager
def web(user: User) -> Iterator[Callable[..., Any]]:
    """Run `noria web`, yield a function that calls it, and stop it with Ctrl-C."""
    with command(user, "web", "--port", "0") as process:
        url = process.stdout.readline().removeprefix("pages: ").strip()
        yield lambda method, *params: rpc(url, method, *params)
        process.send_signal(signal.SIGINT)
        assert (process.communicate(timeout=LIMIT_SECONDS)[1], process.returncode) == ("", 0)


def test_a_program_runs_on_miners_as_it_does_here(user: User, run: Run, tmp_path: Path) -> None:
    json_of(run("wallet", "faucet", "--json"))
    program = tmp_path / "echo.wasm"
    program.write_bytes(ECHO)
    one, two = file_with(tmp_path / "one", "to be"), file_with(tmp_path / "two", "or not to be")
    developer = json_of(run("program", "publish", program, "--royalty", "5000 wei", "--json"))["developer"]
    price: list[str | Path] = ["price", "--no-load", "--json", "--fuel", "1e12", "--program", program]
    assert json_of(run(*price))["royalty_wei"] == "0"
    assert_one_line_error(run("job", "run", program, "--developer", "0x" + "11" * 20), 1, "has not published")
    assert_one_line_error(run("job", "run", program, "--developer", "alice"), 2, "--developer must be")
    priced = json_of(run(*price, "--developer", developer))
    assert priced["royalty_wei"] == "5000"
    assert int(priced["cost"]["wei"]) == 2 * 10**12 * (5000 + int(priced["median"]["wei_per_fuel"]))
    results, kept = tmp_path / "results", tmp_path / "kept"
    options: list[str | Path] = ["--output-dir", results, "--receipts", kept, "--json"]
    done = run("job", "run", program, "-i", one, "-i", two, "--developer", developer, "--private", *options)
    assert done.returncode == 0, done
    assert "weight" not in done.stderr
    rows = [json.loads(line) for line in done.stdout.splitlines()]
    here = json_of(run("run", program, "--input", one, "--fuel", str(DEVNET.unit_fuel_max), "--json"))
    shared = ("status", "ending", "fuel", "unit", "output_id", "log")
    assert [rows[0][name] for name in shared] == [here[name] for name in shared]
    assert [(results / f"{name}.out").read_text() for name in ("one", "two")] == ["to be", "or not to be"]
    with web(user) as ask:
        job = ask("jobs_list")["jobs"][0]["id"]
        outputs = [ask("jobs_output", job, f"0x{call['unit']}") for call in ask("jobs_calls", job)["calls"]]
        assert {each["path"] for each in outputs} == {row["output_file"] for row in rows}
    price = 5000 + int(priced["median"]["wei_per_fuel"])
    assert [int(row["cost_wei"]) for row in rows] == [2 * row["fuel"] * price for row in rows]
    assert run("receipt", "verify", *sorted(kept.iterdir())).stdout.count(": valid") == 2
    poor = run("job", "run", program, "-i", one, "-o", tmp_path / "out", "--budget", "1 wei")
    assert (poor.returncode, "leave out each --input that is done" in poor.stderr) == (1, True), poor
    program.write_bytes(ECHO[:-7])
    assert_one_line_error(run("job", "run", program, "-i", one), 1, "invalid module")


def test_the_path_tracer_renders_on_miners(
    run: Run, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "small.png"
    options = ["--width", "64", "--height", "36", "--samples", "4", "--output", str(path)]
    # The program is pinned, so there is no warning. A warning would fail the test.
    render.main(options)
    assert f"{SMALL_FUEL:,} fuel" in capsys.readouterr().out
    with Image.open(path) as image:
        assert hashlib.sha256(image.tobytes()).hexdigest() == SMALL_SHA256


def test_a_laptop_needs_no_address_no_runtime_and_no_package_index(
    user: User, no_node: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    url = user.network.nodes[1].rpc_url
    root = bytes.fromhex(rpc(url, "noria_parameters")["genesisRoot"][2:])
    fund = dev_accounts()[7]
    environment = {name: str(tmp_path / name) for name in ("XDG_STATE_HOME", "XDG_DATA_HOME", "NORIA_CACHE")}
    monkeypatch.setenv("XDG_STATE_HOME", environment["XDG_STATE_HOME"])
    save_network(GroupNetwork("uni", root, (f"http://{no_node}", url), "invitation", fund.private_key))
    (tmp_path / "script.py").write_text("def main(): return 'computed'\n")
    environment |= {"NORIA_NODE": "", "PIP_NO_INDEX": "1"}
    share_cache(tmp_path / "NORIA_CACHE", "compiled")
    # The first check installs the runtime.
    done = noria("job", "run", tmp_path / "script.py", "--sample", "100%", environment=environment)
    assert (done.returncode, "computed" in done.stdout) == (0, True), done
    assert "room for 4 miners, but only 2 took part" in done.stderr
    assert installed(folder=tmp_path / "NORIA_CACHE" / "runtimes").program_id == python_runtime().program_id
    assert rpc(url, "eth_getTransactionCount", "0x" + fund.address.hex(), "latest") == "0x1"


def test_a_job_without_miners_is_explained_and_ended(user: User, run: Run, tmp_path: Path) -> None:
    script = file_with(tmp_path / "script.py", SCRIPT)
    lines = file_with(tmp_path / "in.jsonl", "1\n")
    # The lot would refuse this price at once, and open no job.
    terms = ("--max-price", "1 wei", "--choose", "best")
    with command(user, "job", "run", script, "--map", lines, *terms) as process:
        end = time.monotonic() + WAIT_SECONDS
        reasons: list[str] = []
        while "no-miner" not in reasons:
            assert time.monotonic() < end, reasons
            time.sleep(POLL_SECONDS)
            # The job does not exist until the command opens it.
            explained = run("job", "explain", "--json")
            reasons = [] if explained.returncode else [each["name"] for each in json_of(explained)["reasons"]]
        process.send_signal(signal.SIGINT)
        out, err = process.communicate(timeout=LIMIT_SECONDS)
    assert process.returncode == 130, (out, err)
    assert "interrupted: 0 lines done" in err
    assert json_of(run("job", "list", "--json"))["jobs"][0]["state"] == "closed"


@pytest.mark.parametrize(
    ("arguments", "code", "words"),
    [
        (["--budget", "1000000 NOR"], 1, "send it money"),
        (["--budget", "0 NOR"], 2, "above 0"),
        (["--budget", "1 wei"], 1, "a larger --budget. You then pay for every line again; add --output"),
        (["--node", "http://127.0.0.1:1"], 1, "no node answers"),
        (["--node", "/nowhere"], 1, "neither a URL"),
    ],
)
def test_jobs_that_cannot_run(run: Run, tmp_path: Path, arguments: list[str], code: int, words: str) -> None:
    script = file_with(tmp_path / "script.py", SCRIPT)
    lines = file_with(tmp_path / "in.jsonl", "1\n2\n")
    assert_one_line_error(run("job", "run", script, "--map", lines, *arguments), code, words)


def check_general_commands(user: User, data: Path, miner: str, url: str) -> None:
    """A user with only a running miner, and neither a wallet nor a default network, needs no options."""
    bare = user.environment | {"NORIA_NODE": "", "NORIA_WALLET": "", "XDG_DATA_HOME": str(data)}
    balance = json_of(noria("wallet", "balance", "--json", environment=bare))
    assert (balance["address"], int(balance["wei"]) > 0) == (miner, True)
    assert f"The node at {url} is connected" in noria("network", "status", environment=bare).stdout
    sent = noria("send", "--from", miner, "--to", miner, "--no-wait", environment=bare)
    assert (sent.returncode, url in sent.stderr) == (0, True), sent
    assert not (data / "noria" / "wallet").exists()
    assert f"noria wallet balance {miner}" in noria("wallet", "balance", environment=user.environment).stderr
    unknown = noria("send", "--from", "0x" + "77" * 20, "--to", miner, environment=user.environment)
    assert_one_line_error(unknown, 1, "pass --keystore")


def test_mining_with_one_command_and_as_the_same_miner_again(user: User, run: Run, tmp_path: Path) -> None:
    folder = tmp_path / "miner"
    options: list[str | Path] = ["--dir", folder, "--network", user.network.folder, "--cores", "1", "--json"]
    with command(user, "mine", *options) as process:
        events = events_until(process, "registered")
        address = events[0]["address"]
        assert events[0]["new"] is True
        # In the last quarter of an epoch, the registration is postponed.
        untimed = ("starting", "postponed", *HEALTH_EVENTS)
        assert [event["event"] for event in events if event["event"] not in untimed] == [
            "miner", "network", "node", *waits(events), "synced", "faucet", "sending", "registered",
        ]  # fmt: skip
        node = next(event for event in events if event["event"] == "node")
        assert node["bootstrap"][0].endswith(f"/p2p/{node['peer']}")
        process.send_signal(signal.SIGHUP)  # Like any node, it only reloads its blocked peers.
        assert_one_line_error(run("mine", *options), 1, "is in use by process")
        ledger = json_of(run("miner", "earnings", "--json"))
        assert (ledger["totals"]["paidWei"], ledger["jobs"]) == ("0", [])
        assert address in run("price", "--no-load").stdout
        check_general_commands(user, tmp_path / "data", address, node["rpc"])
        process.send_signal(signal.SIGINT)
        rest, err = process.communicate(timeout=LIMIT_SECONDS)
    assert process.returncode == 0, err
    assert json.loads(rest.splitlines()[-1])["event"] == "ended"
    assert_one_line_error(run("miner", "earnings", "--dir", folder), 2, "no miner is running in")
    assert "does not answer" in json_of(run("miner", "status", "--dir", folder))["problems"][0]

    assert "start it with `noria mine" in unwrapped(run("network", "status", "--dir", folder).stderr)

    (folder / "node" / "paused").write_text("two runs differ")
    # Without --network or a discoverable local network, the miner uses its saved settings.
    with command(user, "mine", "--dir", folder, "--ask-price", "2 gwei", "--json") as process:
        # Terms change once per epoch, and the miner may have registered in this one.
        events = events_until(process, "terms")
        assert (events[0]["address"], events[0]["new"]) == (address, False)
        assert events[-1]["ask_price_wei"] == str(2 * 10**9)
        # No job pays this price, so the miner warns.
        price = events_until(process, "price")[-1]
        floor = DEVNET.floor_min_wei
        assert (price["ask_price_wei"], price["others_wei"]) == (str(2 * 10**9), str(floor))
        assert floor <= int(price["most_wei"]) < 2 * 10**9
        names = [event["event"] for event in events]
        assert "registered" in names or events_until(process, "registered")
        assert "faucet" not in names
        assert "paused" in names or events_until(process, "paused")
        assert run("miner", "resume", "--dir", folder).stdout == "this miner is no longer paused\n"
        events_until(process, "resumed")
        (folder / KEY).unlink()  # The bond returns without the BLS key.
        left = json_of(run("miner", "exit", "--dir", folder, "--yes", "--json"))
        assert (left["address"], left["paid_out"]) == (address, False)
        assert left["unbonding_wei"] == str(DEVNET.bond_min_wei * 102 // 100)
        assert "can be withdrawn from epoch" in left["text"]
        while events_until(process, "standing")[-1]["standing"]["state"] != "leaving":
            pass
        process.send_signal(signal.SIGTERM)
        process.communicate(timeout=LIMIT_SECONDS)
    assert process.returncode == 0
    code, table = on_a_terminal("status", "--dir", str(folder), environment=user.environment, command="miner")
    assert code == 0, table
    assert "Standing   this miner is leaving; 4080 NOR can be withdrawn" in table


@pytest.mark.parametrize(
    ("arguments", "code", "words"),
    [
        (["--budget", "much"], 2, "--budget"),
        (["--fuel", "-1"], 2, "--fuel"),
        (["--max-price", "1"], 2, "--max-price"),
        (["--function", "nothing"], 1, "no function 'nothing'"),
        (["--confidence", "0.9", "--replicas", "2"], 2, "remove --replicas"),
        (["--choose", "fast"], 2, "--choose"),
        (["--confidence", "0.9", "--choose", "best"], 2, "--choose must be the lot"),
    ],
)
def test_an_invalid_job(run: Run, tmp_path: Path, arguments: list[str], code: int, words: str) -> None:
    script = file_with(tmp_path / "script.py", SCRIPT)
    assert_one_line_error(run("job", "run", script, *arguments), code, words)


@pytest.mark.parametrize(
    ("arguments", "code", "words"),
    [
        (["--ask-price", "1"], 2, "--ask-price"),
        (["--capacity", "much"], 2, "--capacity"),
        (["--capacity", "8e28"], 2, "from 1 to 79228162514264337593543950335"),
        (["--listen", "here"], 2, "--listen"),
        (["--bootstrap", "/ip4/127.0.0.1/tcp/1"], 2, "remove --spec and --bootstrap"),
    ],
)
def test_invalid_mining_options(
    user: User, run: Run, tmp_path: Path, arguments: list[str], code: int, words: str
) -> None:
    done = run("mine", "--dir", tmp_path / "miner", "--network", user.network.folder, *arguments)
    assert_one_line_error(done, code, words)


@pytest.mark.soak
def test_an_insufficient_bond(user: User, tmp_path: Path) -> None:
    cases = [(["--capacity", "1e18"], "needs a bond of"), (["--bond", "1 NOR"], "below the chain's minimum")]
    with ExitStack() as stack:
        # Each case starts a node, so run them in parallel.
        processes = [
            stack.enter_context(
                command(user, "mine", "--dir", tmp_path / words, "--network", user.network.folder, *arguments)
            )
            for arguments, words in cases
        ]
        for process, (arguments, words) in zip(processes, cases, strict=True):
            out, err = process.communicate(timeout=LIMIT_SECONDS)
            done = subprocess.CompletedProcess(arguments, process.returncode, out, err)
            assert_one_line_error(done, 2, words)


def test_a_missing_network_is_reported(run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert_one_line_error(run("mine", "--dir", tmp_path / "m"), 1, "no local network found")
    assert_one_line_error(run("mine", "--dir", tmp_path / "m", "--network", tmp_path), 2, "holds no network")
    assert_one_line_error(run("miner", "exit", "--dir", tmp_path / "none"), 2, "contains no miner")


# ---------------------------------------------------------------- processes


def waits(events: list[dict[str, Any]]) -> list[str]:
    """Return the waiting events before the node synced. They depend on timing."""
    return [event["event"] for event in events if event["event"] in ("genesis", "peers", "sync")]
