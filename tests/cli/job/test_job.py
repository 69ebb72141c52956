"""``noria job`` with a journal but no node: output and errors."""

import json
import os
import subprocess
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from noria.account.machines import known
from noria.account.providers.light.folder import genesis_root_of
from noria.cli.job.running import summary
from noria.cli.shared.columns import columns_of
from noria.execution.spec.chain_spec import ChainSpec
from noria.market.messages import AccountName, MachineActivity
from noria.market.requester.job_summary import Failure, JobSummary, Lane
from noria.market.requester.journal import JobJournal
from noria.market.requester.progress import explain_progress
from noria.market.requester.status import JobView
from noria.market.requester.unit_listing import UnitListing
from noria.market.requester.verification.verified_result import SignedReceipt
from noria.market.requester.waits import WaitView
from noria.primitives.addresses import checksum_address
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR, ZERO_HASH, Hash32, Wei
from noria.work.units.ids import BlobId, ProgramId, unit_id
from noria.work.units.receipts import Receipt, Status
from tests.cli.command import LIMIT_SECONDS, NORIA, assert_one_line_error, noria_here, unwrapped
from tests.cli.job.job_views import MINER, OWNER, view
from tests.market.shown_names import forget_names
from tests.node.networks import make_quick_network
from tests.work.modules import ECHO

CHAIN = Hash32(b"\x11" * 32)
UNREACHABLE = "http://127.0.0.1:1"
Run = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "jobs.sqlite"


@pytest.fixture
def journal(path: Path) -> JobJournal:
    return JobJournal(path)


@pytest.fixture
def run(
    path: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Run:
    monkeypatch.setenv("NORIA_JOBS", str(path))
    monkeypatch.setenv("NORIA_WALLET", str(tmp_path / "wallet"))
    monkeypatch.setenv("NORIA_NODE", UNREACHABLE)
    return lambda *arguments: noria_here(capsys, "job", *arguments)


def add(journal: JobJournal, number: int | None, state: str, found: JobView | None, *, pid: int = 0) -> int:
    row = journal.create(
        CHAIN, OWNER.address, b"\x05" * 32, title=f"title {number}\x1b[2J", node=UNREACHABLE, budget=2 * NOR
    )
    data = b"" if found is None else msgspec.json.encode(found)
    if found is None:
        journal.set_state(row, state)
    else:
        journal.update(row, number=number, state=state, view=data)
    if pid != os.getpid():
        # A wrong start time makes the process appear dead.
        journal._do("update jobs set pid = ?, process_start = 1 where id = ?", (pid, row))
    return row


def rows_of(listing: str) -> list[str]:
    """Return the lines of a list without the texts that stand below them."""
    return [line for line in listing.splitlines() if not line.startswith(" " * 8)]


def test_jobs_are_listed_the_latest_first(journal: JobJournal, run: Run) -> None:
    add(journal, 5, "closed", view(state="closed", done=10))
    add(journal, 6, "running", view(), pid=os.getpid())
    add(journal, 9, "running", view())
    add(journal, None, "opening", None)
    done = run("list")
    assert done.returncode == 0
    assert "recovered by your next job, or by `noria job cancel JOB`" in unwrapped(done.stderr)
    lines = rows_of(done.stdout)
    assert [line.split()[:2] for line in lines[1:]] == [
        ["-", "left"],
        ["9", "left"],
        ["6", "running"],
        ["5", "closed"],
    ]
    assert "3/10" in lines[2]
    assert "0.1 NOR" in lines[2]
    assert "\x1b" not in done.stdout
    found = json.loads(run("list", "--json").stdout)["jobs"]
    assert [job["job"] for job in found] == [None, 9, 6, 5]
    assert found[1]["spent_wei"] == str(NOR // 10)
    assert found[2]["process"] == os.getpid()


@pytest.mark.parametrize("units", [10, 10**30])
def test_list_and_show_fit_80_columns_and_lose_no_word(
    journal: JobJournal, run: Run, monkeypatch: pytest.MonkeyPatch, units: int
) -> None:
    title = " ".join(["sweep.py", *["実験"] * 40, "--last"])
    row = add(journal, 7, "running", view(is_native=True, units=units, problem="all is lost " * 20))
    journal._do("update jobs set title = ? where id = ?", (title, row))
    listed = run("list")
    monkeypatch.delenv("NORIA_NODE")
    shown = run("show")
    for done in (listed, shown):
        assert max(map(columns_of, (done.stdout + done.stderr).splitlines())) <= 80
        assert title in unwrapped(done.stdout)
        assert "native results are not verified" in unwrapped(done.stdout)
        assert f"{units:,}" in done.stdout
        assert done.stderr
    assert json.loads(run("show", "--json").stdout)["title"] == title


def test_only_json_counts_retries_as_units(journal: JobJournal, run: Run, monkeypatch) -> None:
    add(journal, 7, "closed", view(state="closed", is_native=True, units=37, done=37, retried=7))
    listed = unwrapped(run("list").stdout)
    assert " 30/30 " in listed
    assert "7 attempts repeated" in listed
    [row] = json.loads(run("list", "--json").stdout)["jobs"]
    assert (row["done"], row["units"], "retried" in row) == (37, 37, False)
    monkeypatch.delenv("NORIA_NODE")
    assert "30 of 30 done, 7 attempts repeated" in run("show").stdout
    assert "30 of 30 units done" in run("explain").stdout


@pytest.mark.parametrize(
    ("job", "miner", "state"),
    [
        ({"is_native": True, "waits": (WaitView("cores", 7),)}, {}, "waiting"),
        ({"is_native": True, "waits": (WaitView("cores", 7),)}, {"running": 1}, "running"),
        (
            {"is_native": True, "waits": (WaitView("asleep", 6),)},
            {"state": "silent", "ordered": 1},
            "running",
        ),
        ({"is_native": True, "done": 10}, {}, "running"),
        ({"waiting": 5}, {"ordered": 2, "queued": 2}, "waiting"),
        ({"waiting": 5}, {"ordered": 2, "queued": 2, "state": "silent"}, "running"),
        ({"waiting": 5}, {}, "running"),
    ],
)
def test_a_job_is_waiting_if_all_its_calls_are_known_to_wait(journal, run, monkeypatch, job, miner, state):
    assignment = msgspec.structs.replace(view().assignments[0], **miner)
    add(journal, 7, "running", view(job=7, assignments=(assignment,), **job), pid=os.getpid())
    assert run("list").stdout.splitlines()[1].split()[1] == state
    assert json.loads(run("list", "--json").stdout)["jobs"][0]["state"] == "running"
    monkeypatch.delenv("NORIA_NODE")
    assert f"state:      {state}\n" in run("show").stdout
    assert run("explain").stdout.startswith(f"Job 7 is {state}:")
    warned = explain_progress(view(job=7, assignments=(assignment,), **job))
    assert warned.summary.startswith(f"Job 7 is {state}:")
    assert all(each.sentence in unwrapped(run("show").stdout) for each in job.get("waits", ()))
    assert json.loads(run("explain", "--json").stdout)["summary"].startswith("Job 7 is running:")


def test_jobs_that_need_nothing_are_only_listed(journal: JobJournal, run: Run) -> None:
    add(journal, 5, "closed", view(state="closed", done=10))
    add(journal, 6, "closing", view(state="closing"), pid=os.getpid())
    done = run("list")
    assert (done.returncode, done.stderr) == (0, "")


def test_a_job_is_shown_without_a_chain_too(
    journal: JobJournal, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    add(journal, 5, "closed", view(state="closed"))
    done = run("show", "5")
    assert done.returncode == 1
    assert_one_line_error(done, 1, "no node answers")
    add(journal, 7, "running", view(problem="all is lost", choose="lot"))
    # The command falls back to the job's own node, which is also unreachable.
    monkeypatch.delenv("NORIA_NODE")
    shown = run("show")
    assert shown.returncode == 0, shown
    assert "state:      left, all is lost" in shown.stdout
    assert "choose:     lot" in shown.stdout
    assert f"{checksum_address(MINER.address)} 3 units, 0.1 NOR earned; ready" in unwrapped(shown.stdout)
    assert "on-chain state unavailable" in shown.stderr
    assert json.loads(run("show", "7", "--json").stdout)["chain"] is None


@pytest.mark.parametrize(
    ("ends", "line"),
    [
        ({"stopped": 5}, "3 of 10 done, 5 stopped"),
        ({"failed": 1, "stopped": 1_000}, "3 of 10 done, 1,000 stopped, 1 failed"),
        ({}, "3 of 10 done"),
    ],
)
def test_stopped_calls_are_not_failed_ones(
    journal: JobJournal, run: Run, monkeypatch: pytest.MonkeyPatch, ends: dict[str, int], line: str
) -> None:
    monkeypatch.delenv("NORIA_NODE")
    add(journal, 7, "closing", view(**ends))
    assert f"units:      {line}\n" in run("show").stdout


def test_a_groups_job_is_shown_with_the_remembered_names(
    journal: JobJournal, run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("NORIA_NODE")
    monkeypatch.setattr(known, "network_file", lambda: tmp_path / "network.json")
    forget_names(monkeypatch)
    people = [AccountName(OWNER.address, "Ada\x1b[2J")]
    known.GroupNames(CHAIN, {MINER.address: MachineActivity("ws3", 4, "", 0, [], people)})
    running = view()
    silent = msgspec.structs.replace(running.assignments[0], state="silent")
    add(journal, 7, "running", msgspec.structs.replace(running, assignments=(silent,)), pid=os.getpid())

    forget_names(monkeypatch)
    shown = run("show").stdout
    assert "ws3 3 units" in shown
    assert "by Ada" in shown
    assert "0x" not in shown
    assert "\x1b" not in shown
    forget_names(monkeypatch)
    assert "ws3 does not answer" in run("explain").stdout
    values = json.loads(run("show", "--json").stdout)
    assert values["places"][0]["miner"] == checksum_address(MINER.address)
    assert values["requester"] == checksum_address(OWNER.address)


def test_a_job_that_an_earlier_release_has_noted_is_shown(
    journal: JobJournal, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("NORIA_NODE")
    noted = msgspec.json.decode(msgspec.json.encode(view(failed=2)))
    del noted["stopped"]
    row = add(journal, 7, "closing", None)
    journal.update(row, number=7, state="closing", view=msgspec.json.encode(noted))
    shown = json.loads(run("show", "--json").stdout)
    assert (shown["failed"], shown["stopped"]) == (2, 0)


def test_a_job_without_a_snapshot_says_how_it_opens(journal: JobJournal, run: Run) -> None:
    add(journal, 5, "opening", None, pid=os.getpid())
    assert "asks machines for offers" in unwrapped(run("explain").stdout)


@pytest.mark.parametrize(
    ("found", "words"),
    [
        (view(state="new", balance=str(NOR), units=0), "send it money"),
        (view(state="assigning", problem="nobody"), "No miner was drawn that asks for at most"),
        (view(assignments=()), "yet to read its miners"),
    ],
)
def test_the_reason_for_waiting_is_reported(
    journal: JobJournal, run: Run, found: JobView, words: str
) -> None:
    add(journal, 5, found.state, found, pid=os.getpid())
    done = run("explain")
    assert done.returncode == 0, done
    assert words in unwrapped(done.stdout)
    answer = json.loads(run("explain", "5", "--json").stdout)
    assert any(words in reason["message"] for reason in answer["reasons"])


def test_each_waiting_call_is_explained_within_80_columns(journal: JobJournal, run: Run) -> None:
    waits = (
        WaitView("cores", 1, ("ws1",), int(time.time()) + 2 * 86_400 + 1_800, is_at_machine=True),
        WaitView("asleep", 2, ("x" * 128,) * 64),
        WaitView("\x1b[2J{0}", 2**53, ("ws2",), 2**53, is_at_machine=True),
    )
    add(journal, 5, "running", view(is_native=True, waits=waits, problem="y" * 500), pid=os.getpid())
    shown = run("explain").stdout
    assert "- 1 call waits at ws1 for free cores; latest start in 2 d 1 h.\n" in shown
    assert "2 calls wait in the script for a machine that does not answer" in shown
    assert "calls wait at ws2 for an unknown reason" in shown
    assert max(map(len, shown.splitlines())) <= 80
    assert "\x1b" not in shown


def test_calls_that_raised_are_counted_and_the_first_is_named(
    journal: JobJournal, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("NORIA_NODE")
    row = add(journal, 7, "closed", view(state="closed", stopped=7))
    first = Failure("KeyError", "a.py, line 2", "'x'\n\x1b[2J", "line 4", units=1)
    with closing(UnitListing(journal, row)) as listing:
        listing.note_results([], JobSummary(failures=[first, Failure("out of fuel", "", units=1)]))
    shown, explained = run("show").stdout, run("explain").stdout
    monkeypatch.setenv("NORIA_NODE", UNREACHABLE)
    assert "3 of 10 done, 2 of them failed, 7 stopped" in shown
    assert "the first of 2: KeyError" in shown
    assert "(line 4; a.py, line 2)" in shown
    assert "2 of the finished units failed. The first: KeyError: 'x'" in explained
    assert "2 failed, first KeyError: 'x'" in run("list").stdout
    assert "\x1b" not in shown + explained
    assert json.loads(run("list", "--json").stdout)["jobs"][0]["done_but_failed"] == 2


def test_show_names_the_machines_of_failed_attempts_although_retries_have_mended_them(
    journal: JobJournal, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("NORIA_NODE")
    good, bad = "0x" + "11" * 20, "0x" + "22" * 20
    lanes = {0: Lane(good, [20, 10], [0, 0]), 1: Lane(bad, [5, 3], [5, 2])}
    with closing(UnitListing(journal, add(journal, 7, "closed", view(state="closed")))) as listing:
        listing.note_results([], JobSummary(lanes=lanes, failures=[Failure("failed", "", units=0)]))
    shown = " ".join(run("show").stdout.split())
    assert f"failed on: {bad}: 7 of 8 attempts" in shown
    assert shown.count("failed on") == 1


@pytest.mark.long
def test_the_jobs_of_a_deleted_network_are_hidden(journal: JobJournal, run: Run, tmp_path, capsys) -> None:
    network = make_quick_network(tmp_path / "network", 1)
    add(journal, 5, "closed", view(state="closed"))
    row = add(journal, 9, "closing", view(state="closing"))
    journal._do(
        "update jobs set chain = ? where id = ?", (genesis_root_of(ChainSpec.load(network.spec)), row)
    )
    assert noria_here(capsys, "network", "down", "--dir", network.folder, "--remove", "--yes").returncode == 0
    listed = run("list")
    assert [line.split()[:2] for line in rows_of(listed.stdout)[1:]] == [["5", "closed"]]
    assert "deleted networks are hidden" in listed.stderr
    assert run("list", "--all").stdout.splitlines()[1].split()[:2] == ["9", "deleted"]
    for command in ("show", "explain", "cancel"):
        done = run(command, "9")
        assert done.returncode == 0
        assert "a local network that was deleted" in unwrapped(done.stdout + done.stderr)
        assert "closing" not in done.stdout


def test_jobs_of_another_chain_are_marked(journal: JobJournal, run: Run, monkeypatch) -> None:
    add(journal, 9, "closing", view(state="closing"))
    monkeypatch.setattr(
        "noria.cli.job.commands.listed_jobs", AsyncMock(return_value=(journal.jobs(), ZERO_HASH))
    )
    listed = run("list")
    assert (f"on another chain ({UNREACHABLE})" in listed.stdout, listed.stderr) == (True, "")
    monkeypatch.delenv("NORIA_NODE")
    monkeypatch.setattr("noria.account.jobs.closing.wallet_of", Mock())
    assert_one_line_error(
        run("cancel", "9"), 1, f"chain 0x11111111…, whose node {UNREACHABLE} does not answer"
    )


def test_an_orphaned_job_is_explained(journal: JobJournal, run: Run) -> None:
    add(journal, 5, "running", view())
    done = run("explain", "5")
    assert done.returncode == 0, done
    assert "Its process has exited" in done.stdout


def test_an_orphaned_opening_may_still_be_included(journal: JobJournal, run: Run) -> None:
    opening = view(state="opening", opened_block=0, assignments=(), units=1, done=0)
    row = add(journal, None, "opening", opening)
    journal.note_opening(row, nonce=3, block=9)
    done = run("explain")
    assert done.returncode == 0, done
    assert "it may still come" in unwrapped(done.stdout)
    assert "it may still come" in summary(opening)
    assert "no job was opened" in summary(msgspec.structs.replace(opening, is_asking=True))
    assert "nothing was spent" in summary(view(state="closed", assignments=(), units=1, done=0))


@pytest.mark.long
def test_a_job_is_cancelled_by_the_process_that_works_on_it(journal: JobJournal, path: Path) -> None:
    row = add(journal, 5, "running", view(), pid=os.getpid())
    environment = {**os.environ, "NORIA_JOBS": str(path), "NORIA_NODE": UNREACHABLE}
    process = subprocess.Popen(
        [*NORIA, "job", "cancel"], env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )
    try:
        # Save snapshots, as a job thread does, until the close request arrives.
        while not journal.update(row, number=5, state="running", view=msgspec.json.encode(view())):
            assert process.poll() is None, process.communicate()
        journal.update(row, number=5, state="closed", view=msgspec.json.encode(view(state="closed")))
        out, _ = process.communicate(timeout=LIMIT_SECONDS)
    finally:
        process.kill()
        process.wait()
    assert (process.returncode, out) == (0, "job 5 is closed\n")


def test_a_job_that_is_over_is_not_cancelled_again(journal: JobJournal, run: Run) -> None:
    add(journal, 5, "closed", view(state="closed"))
    done = run("cancel", "5", "--json")
    assert (done.returncode, json.loads(done.stdout)["text"]) == (0, "job 5 is already closed")


def test_an_orphaned_job_needs_its_wallet(journal: JobJournal, run: Run) -> None:
    add(journal, 5, "running", view())
    assert_one_line_error(run("cancel"), 1, "there is no wallet")


def signed(index: int, unit: bytes, *, signer: PrivateKey = MINER) -> SignedReceipt:
    receipt = Receipt(
        genesis_root=CHAIN,
        job=5,
        k=0,
        miner=MINER.address,
        index=index,
        unit_id=unit_id(ProgramId(CHAIN), BlobId(Hash32(unit * 32)), 10**9),
        output_id=BlobId(CHAIN),
        status=Status.OK,
        fuel=123_456,
        weight=0,
    )
    return SignedReceipt(receipt, signer.sign(receipt.leaf().hash), ZERO_HASH, None, 5, Wei(10**12))


@pytest.mark.slow
def test_receipts_and_logs(journal: JobJournal, run: Run) -> None:
    row = add(journal, 5, "closed", view(state="closed"))
    claims = [signed(0, b"\x01"), signed(1, b"\x02"), signed(2, b"\x02")]
    journal.add_receipts(row, zip(claims, (b"hello\x1b[2J\nworld\n", b"", b"other\n"), strict=True))
    listed = run("receipts", "5")
    assert listed.returncode == 0, listed
    assert listed.stdout.count(checksum_address(MINER.address)) == 3
    rows = [json.loads(line) for line in run("receipts", "--json").stdout.splitlines()]
    assert [(claim["index"], claim["fuel"], claim["price_wei"]) for claim in rows] == [
        (number, 123_456, str(10**12)) for number in range(3)
    ]
    unit = claims[0].receipt.unit_id.hex()
    logs = run("logs")
    assert logs.stdout.splitlines()[1] == f"[call 0: unit {unit[:8]}] world"
    assert "other" in logs.stdout
    assert "\x1b" not in logs.stdout
    one = run("logs", "5", "--unit", unit[:12], "--json")
    assert json.loads(one.stdout) == {
        "unit": unit,
        "label": f"call 0: unit {unit[:8]}",
        "log": "hello\x1b[2J\nworld\n",
    }
    assert_one_line_error(run("logs", "--unit", "0xffff"), 2, "has no unit 0xffff")
    assert_one_line_error(run("receipts", "--unit", "xyz"), 2, "hexadecimal digits")


def test_a_receipt_with_a_wrong_signature_in_the_journal_is_named(journal: JobJournal, run: Run) -> None:
    row = add(journal, 5, "closed", view(state="closed"))
    journal.add_receipts(row, [(signed(0, b"\x01", signer=OWNER), b"")])
    assert_one_line_error(run("receipts"), 1, "is not signed by its miner")


@pytest.mark.parametrize("command", ["show", "explain", "cancel", "logs", "receipts"])
def test_without_jobs(run: Run, command: str) -> None:
    assert_one_line_error(run(command), 2, "no jobs yet: start one with `noria job run")


def test_unknown_and_impossible_numbers(journal: JobJournal, run: Run) -> None:
    add(journal, 5, "closed", view(state="closed"))
    assert_one_line_error(run("show", "6"), 2, "you have no job 6")
    assert_one_line_error(run("show", "0"), 2, "greater than or equal to 1")
    assert_one_line_error(run("show", "five"), 2, "JOB")


def test_a_corrupt_journal(path: Path, run: Run) -> None:
    path.write_bytes(b"no database" * 1000)
    assert_one_line_error(run("list"), 1, str(path), "cannot be opened", "move or delete", "`noria job list`")


# ---------------------------------------------------------------- programs


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "code", "words"),
    [
        (["--map", "one"], 2, "--map is for Python scripts"),
        (["--function", "f"], 2, "--function is for Python scripts"),
        (["-i", "one", "-i", "two"], 2, "pass --output-dir FOLDER"),
        (["-i", "-", "-i", "-", "--output-dir", "."], 2, "read only once"),
        (["-i", "one", "-o", "out", "--output-dir", "results"], 2, "pass only one"),
        (["-i", "one", "-i", "./one", "--output-dir", "results"], 2, "one.out: rename an input"),
        (["-i", "one", "-i", "one.out", "--output-dir", "."], 2, "one.out is an input"),
        (["--output-dir", "results"], 2, "needs at least one --input"),
        (["-i", "missing"], 1, "missing: No such file"),
        (["-i", "one", "-o", "nowhere/out"], 1, "nowhere/out cannot be written"),
        (["-i", "one"], 1, "no node answers"),
    ],
)
def test_invalid_program_options(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, arguments: list[str], code: int, words: str
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("program.wasm").write_bytes(ECHO)
    for name in ("one", "two", "one.out"):
        Path(name).write_text(name)
    assert_one_line_error(run("run", "program.wasm", *arguments), code, words)


def test_an_invalid_program(run: Run, tmp_path: Path) -> None:
    path = tmp_path / "program.wasm"
    path.write_bytes(ECHO[:-7])
    assert_one_line_error(run("run", path), 1, "invalid module")
    script = tmp_path / "script.py"
    script.write_text("def main(): pass")
    assert_one_line_error(run("run", script, "--input", script), 2, "--input is for WebAssembly programs")
