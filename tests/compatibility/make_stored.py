"""Make the stored data that later releases must read: run this with the code of a release.

    git worktree add /tmp/released RELEASE          # and build it there: make build
    cd /tmp && PYTHONPATH=/tmp/released/src:/tmp/released:REPOSITORY \\
        /tmp/released/.venv/bin/python -m tests.compatibility.make_stored REPOSITORY/tests/compatibility

It runs a network of two miners for a minute, with a job on it, and a development chain. It writes
``stored.tar.xz`` and, in ``stored.json``, what the release itself reads in them.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final
from unittest.mock import patch

from noria.account.providers.endpoint import Endpoint
from noria.functions.captured import capture
from noria.market.miner.interval_set import IntervalSet
from noria.market.miner.storage.journal import open_journal
from noria.market.miner.storage.journal_records import (
    AssignmentRecord,
    BatchRecord,
    ReceiptRecord,
    insert_assignment,
    insert_batch,
    insert_receipt,
    mark_acknowledged,
    update_income,
    update_sums,
    update_voucher,
)
from noria.market.requester.journal import JobJournal
from noria.operate.miner.folder import MineFolder, SavedNetwork
from noria.primitives.errors import OperationError
from noria.primitives.types import Hash32
from tests.cli.market_network import User
from tests.compatibility import calls
from tests.compatibility.names.surface import written
from tests.compatibility.stored import (
    CALLS,
    CHAIN,
    DEV,
    FORMATS,
    JOURNALS,
    MINER,
    MINERS,
    NETWORK,
    PASSWORD,
    USER,
)
from tests.node.networks import network_of

NORIA: Final = [sys.executable, "-m", "noria.cli.main"]
SCRIPT: Final = """
def main(number, *, power=2):
    print("number", number)
    return {"result": number ** power}
"""
INPUTS: Final = '3\n[4]\n{"number": 5, "power": 3}\n"text"\n'
WAIT_SECONDS: Final = 120.0
FINAL_BLOCK: Final = 16
LONG_AGO: Final = 1_790_000_000.0
IN_FUTURE: Final = 4_000_000_000.0
LEFT_OUT: Final = ("*.log", "*.pid", "lock", "node-2", "node-2.*", "address.json", "partial")


def main(folder: Path) -> None:
    """Make both files in a folder."""
    with tempfile.TemporaryDirectory() as temporary:
        made = Path(temporary) / "made"
        make(made)
        pack(made, folder)


def make(made: Path) -> None:
    """Let the release store something in each of its formats."""
    for name in (MINER, USER):
        (made / name).mkdir(parents=True)
    make_calls(made / CALLS)
    make_folders(made)
    make_journals(made / JOURNALS)
    make_development_chain(made / DEV)
    make_network(made)


def pack(made: Path, folder: Path) -> None:
    """Write what was stored, and what the release reads in it."""
    with tempfile.TemporaryDirectory() as temporary:
        stored = shutil.copytree(made, Path(temporary) / "stored", ignore=shutil.ignore_patterns(*LEFT_OUT))
        with tarfile.open(folder / "stored.tar.xz", "w:xz", preset=9) as archive:
            archive.add(stored, ".")
        facts = {name: read(stored) for name, read in FORMATS.items()}
        (folder / "stored.json").write_text(written(facts) + "\n")


def make_network(made: Path) -> None:
    """Run a job on two miners, until it is paid and final."""
    home = made / USER
    with network_of(made / NETWORK, 2, units=1) as network:
        user = User(network, home)
        node = Endpoint(network.nodes[0].rpc_url)
        wait("a block", lambda: node.quantity("eth_blockNumber") > 0)
        (home / "script.py").write_text(SCRIPT)
        (home / "inputs.jsonl").write_text(INPUTS)
        results, receipts = home / "results.jsonl", home / "receipts"
        job: list[str | Path] = ["job", "run", home / "script.py", "--map", home / "inputs.jsonl"]
        # One call fails, as it should.
        run(*job, "--output", results, "--receipts", receipts, environment=user.environment, code=1)
        wait("the job's end", lambda: is_over(user, node))


def is_over(user: User, node: Endpoint) -> bool:
    """Whether the job's miners are paid, in a block that is final."""
    [job] = json.loads(run("job", "list", "--json", environment=user.environment))["jobs"]
    final = node.call("eth_getBlockByNumber", "finalized", False)
    return job["state"] in ("closing", "closed") and int(final["number"], 16) >= FINAL_BLOCK


def make_calls(folder: Path) -> None:
    """Write the archives of calls."""
    folder.mkdir()
    for name, (function, positional, named) in calls.CALLS.items():
        (folder / name).write_bytes(capture(function).call(positional, named).archive)


def make_folders(made: Path) -> None:
    """Make a keystore, and the folder of a miner."""
    (made / "password").write_text(PASSWORD + "\n")
    run("account", "new", "--keystore", made / USER / "keystore", "--password-file", made / "password")
    with MineFolder(made / MINER) as miner:
        miner.identity()
        miner.remember(SavedNetwork("noria-devnet", ["/ip4/192.0.2.1/tcp/30400"]))
    (made / "password").unlink()


def make_journals(folder: Path) -> None:
    """Write the journals of a miner and of a requester that were stopped in the middle of a job."""
    folder.mkdir()
    asyncio.run(make_miner_journal(folder / "miner.sqlite"))
    journal = JobJournal(folder / "jobs.sqlite")
    with patch("time.time", return_value=LONG_AGO):
        for number, state in enumerate(("opening", "running", "closing", "closed"), start=1):
            job = journal.create(
                CHAIN, MINERS[1], bytes([number]) * 32, title=f"job {number}", node="http://x", budget=10**18
            )
            journal.note_opening(job, nonce=number, block=10 * number)
            journal.update(job, number=number if number > 1 else None, state=state, view=b'{"spent": "7"}')
            # The process that makes this is not the one that reads it.
            journal.release(job)
    # A ban ends after some days.
    with patch("time.time", return_value=IN_FUTURE):
        journal.ban(CHAIN, MINERS[0], "it lied")
    journal.close()


async def make_miner_journal(path: Path) -> None:
    """Write two places: one with approved and open receipts, one that is over."""
    journal = await open_journal(path, CHAIN, MINERS[0])
    spent = IntervalSet()
    for number in (0, 1, 2, 5):
        spent.add(number)
    for number, state in ((1, "open"), (2, "ended")):
        place = AssignmentRecord(
            id=number,
            job=10 + number,
            k=1,
            agreement_hash=b"m" * 32,
            program=b"p" * 32,
            price=10**6,
            royalty=3,
            credits=True,
            state=state,
            voucher_total=2**70,
            voucher_signature=b"a" * 65,
            spent=spent,
            next_index=3,
            earned=2**65,
            fuel=900,
            weight=800,
            paid=2**64,
            credited=700,
            gas=600,
            opened=5,
            seen=6,
        )
        await journal.write(
            insert_assignment(place),
            update_voucher(number, 2**70, b"a" * 65),
            update_sums(place),
            update_income(place),
        )
    receipts = [
        ReceiptRecord(
            index=index,
            number=index,
            digest=b"d" * 32,
            unit=bytes([index]) * 32,
            input=b"i" * 32,
            parts=b"\xc0",
            fuel_limit=10**9,
            status=0,
            fuel=300,
            weight=300,
            output_id=b"o" * 32,
            nonce=b"n" * 32,
            output=b"output %d" % index,
            output_bytes=8,
            log=b"log",
            milliseconds=4,
            signature=b"s" * 65,
        )
        for index in range(3)
    ]
    approved = BatchRecord(Hash32(b"r" * 32), 0, 2, 600, 600, b"v" * 65, fixed=True)
    await journal.write(
        *(insert_receipt(1, each) for each in receipts), mark_acknowledged(1, 0), insert_batch(1, approved)
    )
    await journal.close()


def make_development_chain(folder: Path) -> None:
    """Make a development chain with a few transfers."""
    command = [*NORIA, "dev", "--port", "0", "--dir", str(folder)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        assert process.stdout is not None
        url = next(
            line.split("Listening on ")[1].split()[0] for line in process.stdout if "Listening on" in line
        )
        node = Endpoint(url)
        [sender, *_] = node.call("eth_accounts")
        for value in (1, 2, 3):
            sent = {"from": sender, "to": "0x" + "11" * 20, "value": hex(value)}
            name = node.call("eth_sendTransaction", sent)
            wait("a receipt", partial(node.call, "eth_getTransactionReceipt", name))
        process.send_signal(signal.SIGINT)
        process.stdout.read()


def run(*arguments: str | Path, environment: dict[str, str] | None = None, code: int = 0) -> str:
    """Run a command of the release."""
    done = subprocess.run(
        [*NORIA, *map(str, arguments)],
        capture_output=True,
        text=True,
        timeout=WAIT_SECONDS,
        env={**os.environ, **(environment or {})},
        check=False,
    )
    assert done.returncode == code, done
    return done.stdout


def wait(what: str, check: Callable[[], Any]) -> None:
    """Wait until something is so."""
    end = time.monotonic() + WAIT_SECONDS
    while True:
        try:
            if check():
                return
        except OperationError:
            pass  # The node is not there yet.
        if time.monotonic() > end:
            raise TimeoutError(f"{what} did not come within {WAIT_SECONDS:g} s")
        time.sleep(0.5)


if __name__ == "__main__":
    main(Path(sys.argv[1]).absolute())
