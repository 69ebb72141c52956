"""What a client uploads when a call reads the file of an earlier one, on a real node."""

import hashlib
import os
from pathlib import Path

import pytest

from noria import NativeExecutor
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


def test_a_file_without_a_place_is_downloaded_and_kept():
    def mark():
        return Path("model").write_text("work")

    with NativeExecutor("50 NOR", time_limit="2m") as executor:
        future = executor.submit(mark)
        assert future.result(120) == 4
    assert (future.kept / "model").read_text() == "work"
