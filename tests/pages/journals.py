"""Large jobs, written straight into a journal."""

import itertools
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

from noria.client.logs.store import LogWriter
from noria.market.requester.call_table import ListedCall, write_calls
from noria.market.requester.journal import JobJournal
from noria.market.requester.journal_writer import RECEIPTS_WAITING_MAX, JournalWriter
from noria.market.requester.status import JobView
from noria.market.requester.verification.evidence import LOCAL, Evidence
from noria.market.requester.verification.verified_result import SignedReceipt, VerifiedResult
from noria.primitives.hashes import blake3
from noria.work.guest.container import Raised, pack_raised
from noria.work.units.receipts import Receipt, Status
from tests.pages.scene import HOSTILE

CHAIN, ACCOUNT = b"\x01" * 32, b"\x02" * 20


def writer_for(
    journal: JobJournal, clock: Callable[[], float] = time.monotonic, custody: object = None
) -> JournalWriter:
    """Begin a job of another chain."""
    config = SimpleNamespace(
        domain=SimpleNamespace(genesis_root=CHAIN),
        session_key=SimpleNamespace(secret=bytes(32)),
        plan=SimpleNamespace(budget=10**18, public=False),
        title=HOSTILE,
        node="",
        custody=custody,
    )
    writer = JournalWriter(journal, config, ACCOUNT, clock)
    writer.begin()
    return writer


def result_of(index: int, label: str = "", raised: str | None = None, miners: int = 1) -> VerifiedResult:
    """Return a result of job 12. `raised` is the type of its exception."""
    unit, output = blake3(index.to_bytes(8)), b""
    if raised:
        traceback = f'  File "main.py", line 1\n  File "fit.py", line 7, in fit\n{raised}: bad {index}'
        output = pack_raised(Raised(f"builtins:{raised}", f"bad {index}", None, None, (), traceback))
    receipts = (
        Receipt(CHAIN, 12, k, bytes([2 + k]) * 20, index, unit, unit, Status.OK, 1000, 0)
        for k in range(miners)
    )
    signed = tuple(SignedReceipt(receipt, bytes(65), unit, None, 5, 1000) for receipt in receipts)
    return VerifiedResult(
        unit, CHAIN, unit, 1000, Status.OK, output, 1000, b"", signed, False, 1000 * miners, 0.1, label
    )


def waiting_job(path: Path, done: int) -> None:
    """Add job 12 of another chain. It has no miners, and its last unit failed with a long, hostile log.

    A unit ends every second, and those of lines 100 and 200 raised.
    """
    view = JobView("running", f"0x{ACCOUNT.hex()}", str(10**18), "1", 1, 1, job=12, units=done + 1, done=done)
    with closing(JobJournal(path)) as journal:
        writer = writer_for(journal, itertools.count().__next__)
        for line in range(1, done):
            writer.keep(result_of(line, f"line {line}: fit({line})", HOSTILE if line in (100, 200) else None))
            if line % RECEIPTS_WAITING_MAX == 0:
                writer.write(lambda: view, force=True)
        last = result_of(0, HOSTILE)
        [signed] = last.replicas
        failed = replace(signed, receipt=replace(signed.receipt, status=Status.FAILED))
        writer.keep(replace(last, status=Status.FAILED, log=(HOSTILE * 500).encode(), replicas=(failed,)))
        writer.write(lambda: view, force=True)
        wrong = Evidence(
            receipt=signed.receipt,
            signature=bytes(65),
            program=CHAIN,
            fuel_limit=1000,
            input_bytes=0,
            input=b"",
            expected=(0, CHAIN, 1000),
            basis=LOCAL,
            milliseconds=5,
        )
        journal.add_evidence(writer.row, wrong)
        calls = [
            ListedCall(n, "line", n, n, f"fit({n})", "failed" if n in (100, 200) else "done")
            for n in range(1, done)
        ]
        log = f"\x1b[34;20mblue\x1b[0m\n{HOSTILE * 300}the end"
        usage = {"seconds": 1.5, "peak_memory_bytes": 12 << 20, "ending": "exit code 3", "log": log}
        calls.append(ListedCall(done, "line", done, done, HOSTILE, "failed", ACCOUNT, **usage))
        calls.append(
            ListedCall(done + 1, "line", done + 1, done + 1, "fit()", "running", ACCOUNT, time.time())
        )
        write_calls(path, writer.row, calls)
        lines = LogWriter(lambda: (path, writer.row))
        lines.add(last.unit_id, HOSTILE, f"epoch 1\n{HOSTILE}")
        lines.flush()
