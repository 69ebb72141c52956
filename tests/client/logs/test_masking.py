"""No usual spelling of a secret reaches a log, an error or a folder."""

import json
import os
from urllib.parse import quote, urlencode

import pytest

from noria import NativeExecutor
from noria.client.logs.masking import masked, masking
from noria.jail.protocol.notes import connection_lines
from noria.native.logs import native_publisher
from noria.native.reports import CallReport
from noria.native.result import masked_log
from tests.native.jails import require_jail

SECRET = "quartz/+ é'\\\"zircon"


@pytest.mark.parametrize(
    "spell",
    [str, repr, ascii, quote, json.dumps, str.encode, lambda x: urlencode({"k": x}), lambda x: [repr(x)]],
)
def test_each_spelling_is_masked(spell):
    text = f"a {spell(SECRET)} b".encode()
    shown = masked(text, (SECRET,))
    assert len(shown) == len(text)
    assert b"quartz" not in shown
    assert b"zircon" not in shown


def test_a_urls_password_is_masked_alone_and_a_short_value_is_not():
    assert masked(b"1: p@ssword", ("1", "", "db://me:p%40ssword@host")) == b"1: ********"


def test_pieces_of_any_size_give_the_log_of_the_result():
    secrets = SECRET, "quartz", "zircon\nsecond line"
    whole = f"\rquart {SECRET}\nsecond line {quote(SECRET)}\nquar".encode()
    expected = native_publisher(False).open("")
    expected.end_attempt(b"unit", masked(whole, secrets))
    for size in range(1, len(whole)):
        log = native_publisher(False).open("")
        live = masking(log, secrets)
        for offset in range(0, len(whole), size):
            live.feed(b"unit", live, offset, whole[offset : offset + size])
            assert expected.text.startswith(log.text)
        if size % 2:
            live.complete(live)
        log.end_attempt(b"unit", masked(whole, secrets))
        assert log.text == expected.text


def test_a_secret_that_is_spelled_like_a_module_hides_no_miss():
    log = b"survey" + connection_lines("attribute", [("survey.LIMIT", "no survey")])
    stored = masked_log(log, ("survey", "attribute", "missed"))
    assert stored.startswith(b"******")
    assert CallReport.parse(stored).misses == (("attribute", "survey.LIMIT", "no ******"),)


def leak(fails):
    print("key", quote(os.environ["KEY"]))
    if fails:
        raise FileNotFoundError(2, "gone", os.environ["KEY"])


@pytest.mark.long
def test_a_call_leaves_no_secret_in_its_error_its_log_or_the_resume_folder(tmp_path, capfd):
    require_jail()
    secrets = {"KEY": SECRET, "MODULE": "builtins"}
    with NativeExecutor.local(1, memory="256 MiB", resume=tmp_path / "run", secrets=secrets) as executor:
        done = executor.submit(leak, False)
        error = executor.submit(leak, True).exception()
    assert type(error) is FileNotFoundError
    assert done.log.startswith("key ******")
    assert "quartz" not in f"{error} {error.args} {error.__cause__} {capfd.readouterr()}"
    stored = b"".join(path.read_bytes() for path in tmp_path.rglob("*") if path.is_file())
    assert b"key ******" in stored
    assert b"quartz" not in stored


@pytest.mark.long
def test_a_returned_object_shows_no_secret(capfd):
    require_jail()
    with NativeExecutor.local(1, memory="256 MiB", secrets={"KEY": SECRET}) as executor:
        remote = executor.submit(lambda: lambda: leak(True)).result()
    with pytest.raises(FileNotFoundError) as caught:
        remote()
    shown = f"{caught.value} {capfd.readouterr()}"
    assert "key ******" in shown
    assert "quartz" not in shown
