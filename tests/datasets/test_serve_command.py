"""``noria data serve`` as a process, with real scripts in the sandbox and a node over JSON-RPC."""

import asyncio
import os
import signal
import sys
import time
from contextlib import asynccontextmanager

import pytest

from noria.datasets.envelopes import Reply
from noria.datasets.hub import calls
from noria.datasets.running import read_folder, run_script
from tests.datasets.chain import ASKER, DAY, OWNER
from tests.datasets.hospital import MARK, open_hospital

pytestmark = pytest.mark.long

PROBE = b"""import sys
def main(age):
    records = open("patients.csv").read()
    print(records)
    print(records, file=sys.stderr)
    open("copy.txt", "w").write(records)
    if age == "warn":
        order = [*{0.5, 1.5}]
        return len(order)
    if age == "raise":
        raise ValueError(records)
    return {"count": records.count("\\n") - 1, "long": records * 9, "object": ValueError(records)}[age]
"""
NOISE = b"import random\ndef main(age):\n    return random.random()\n"


@pytest.fixture
async def hospital(tmp_path):
    async with open_hospital(tmp_path) as hospital, hospital.chain.server() as server:
        hospital.chain.wait_until(int(time.time()))
        hospital.url = server.http_url
        yield hospital


@asynccontextmanager
async def serving(hospital, *flags, key=OWNER):
    home = hospital.folder.path.parent.parent
    (file := home / "key").write_text(key.secret.hex())
    file.chmod(0o600)
    hospital.chain.chain.set_mining(automine=True)
    command = "data", "serve", "cardio", "--dir", home / "private", "--node", hospital.url, *flags
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", "from noria.cli.main import main; main()"),
        *(*command, "--private-key-file", file),
        env=os.environ | {"XDG_DATA_HOME": str(home / "home"), "XDG_CONFIG_HOME": str(home / "home")},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.communicate()


async def serve_once(hospital, key=OWNER) -> tuple[int, str]:
    async with serving(hospital, "--once", key=key) as process:
        output, _ = await process.communicate()
        return process.returncode, output.decode()


async def test_leak_free_probing_through_failures_and_a_marked_record_leaves_nowhere(hospital, tmp_path):
    ways = ["warn", "count", "raise", "long", "object"]
    hospital.approve(ways, runs=5, script=PROBE)
    requests = [await hospital.ask(way, script=PROBE) for way in ways]
    code, output = await serve_once(hospital)
    assert code == 0, output
    assert ASKER.address.hex() in output.partition("serving cardio")[0].lower()
    replies = [await hospital.reply(each) for each in requests]
    assert replies == [Reply("answer", b"2", True), Reply("answer", b"2"), *[Reply("failed")] * 3]
    entries = [hospital.entry(each) for each in requests]
    assert {(each.state, each.paid > 0, len(each.reply)) for each in entries} == {
        ("answered", True, len(entries[0].reply))
    }
    assert hospital.database.approvals()[0].used == 5
    assert all(MARK in hospital.database.stored(each.outcome).log for each in entries)
    assert not any(word in output for word in (MARK, "Traceback", "ValueError", "failed", "object"))
    logs = await hospital.access.logs([calls.DataMarket.address], [], 0, 10**6)
    files = [file for name in ("node", "home") for file in (tmp_path / name).rglob("*") if file.is_file()]
    public = b"".join([*(log.data for log in logs), *(file.read_bytes() for file in files)])
    assert entries[1].reply in public
    assert MARK.encode() not in public
    assert MARK.encode().hex().encode() not in public


async def test_one_service_runs_at_a_time_follows_approvals_and_stops_on_request(hospital):
    async def read_until(words):
        while words not in (line := await process.stdout.readline()):
            assert line

    request = await hospital.ask(script=NOISE)
    async with serving(hospital) as process:
        await read_until(b": ignored")
        code, output = await serve_once(hospital)
        assert (code, f"process {process.pid} already serves cardio" in output) == (1, True)
        hospital.approve(script=NOISE)
        await read_until(b": answered")
        process.send_signal(signal.SIGTERM)
        assert await process.wait() == 0
    assert 0 < float((await hospital.reply(request)).text) < 1


async def test_failure_the_owner_loses_its_private_folder_or_its_data_changes(hospital):
    hospital.approve()
    request, before = await hospital.ask(), await hospital.access.balance(ASKER.address)
    (hospital.folder.path / "data" / "patients.csv").write_text(f"name,age\n{MARK},95\n")
    code, output = await serve_once(hospital)
    assert (code, "has changed: restore it, or publish" in output, MARK in output) == (1, True, False)
    hospital.chain.chain.set_mining()
    await hospital.chain.advance(DAY + 9)
    await hospital.transact(OWNER, calls.expire_call(request.id))
    assert await hospital.access.balance(ASKER.address) == before + request.price


def test_leak_averaging_away_a_scripts_noise_needs_the_folders_secret(tmp_path):
    (tmp_path / "patients.csv").write_text("the researcher may know every record")
    first, again, guessed = (
        run_script(NOISE, {"age": 40}, read_folder(tmp_path, salt * 32), result_bytes=64, fuel=10**11).result
        for salt in (b"s", b"s", b"g")
    )
    assert float(first) == float(again) != float(guessed)
