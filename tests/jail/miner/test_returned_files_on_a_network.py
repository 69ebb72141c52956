"""What a client uploads when a call reads the file of an earlier one, on a real node."""

import hashlib
import os
from pathlib import Path

import pytest

from noria import FileNotWritten, NativeExecutor
from noria.market.requester.transfer.uploads import Uploader
from tests.client.plain_script import assert_says_little
from tests.native.thread_network import _network as _network

pytestmark = pytest.mark.long

MIB = 1 << 20
DETAILS_BYTES_MAX = 100
"""A folder also brings its files' times."""


def test_a_returned_file_is_not_uploaded_again_in_this_job_or_the_next(tmp_path, monkeypatch):
    sent, send_chunks = [], Uploader.send_chunks

    async def counted(uploader, source, missing, *rest):
        sent.append(sum(missing.values()))
        return await send_chunks(uploader, source, missing, *rest)

    def uploaded_for(executor, file):
        sent.clear()
        answer = executor.submit_command(["md5sum", file]).result(120)
        assert answer.split()[0].decode() == hashlib.md5(file.read_bytes()).hexdigest()
        return sum(sent)

    monkeypatch.setattr(Uploader, "send_chunks", counted)
    monkeypatch.chdir(tmp_path)
    Path("own").write_bytes(os.urandom(2 * MIB))
    with NativeExecutor("50 NOR", writes=["made/"], time_limit="2m") as executor:
        for name in ("later", "now"):
            executor.submit_command(["sh", "-c", f"head -c 64M /dev/urandom > made/{name}"]).result(120)
        assert uploaded_for(executor, Path("made/now")) < DETAILS_BYTES_MAX
        assert 0 <= uploaded_for(executor, Path("own")) - 2 * MIB < DETAILS_BYTES_MAX
    with NativeExecutor("50 NOR", time_limit="2m") as executor:
        assert uploaded_for(executor, Path("made/later")) < DETAILS_BYTES_MAX
    assert Path("made/later").stat().st_size == 64 * MIB


def test_a_plain_script_says_little(tmp_path):
    assert_says_little("NativeExecutor()", tmp_path, {})


def test_a_call_returns_although_its_files_are_not_downloaded(tmp_path):
    def mark(path):
        Path("unwanted.txt").write_text(str(path))
        return path.read_text()

    # A path outside the current folder has another name in the call, and written files are searched for it.
    (outside := tmp_path.parent / f"{tmp_path.name}.txt").write_text("far")
    with NativeExecutor("50 NOR", time_limit="2m") as executor, pytest.warns(FileNotWritten):
        assert executor.submit(mark, outside).result(120) == "far"
