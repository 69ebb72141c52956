"""What `noria job run --native` reads and refuses before it pays."""

from functools import partial
from pathlib import Path

import pytest

from noria.batch.folder import UnitFolder
from noria.batch.job.batch_job import BatchJob
from noria.batch.native.lines import Line, plan_lines
from noria.batch.native.map import CommandMap
from noria.batch.native.record import NAME, Ending, opened_record
from noria.batch.native.running import NativeCommand, run_lines
from noria.client.files.unit_files import UnitFiles
from noria.jail.protocol.calls import PROGRAM, Call
from noria.jail.protocol.outputs import pack_output
from noria.native.future import NativeFuture
from noria.native.result import NativeResult
from noria.primitives.errors import BadArgument, OperationError
from noria.work.files.manifest import EMPTY_FOLDER
from noria.work.units.receipts import Status
from tests.cli.command import assert_one_line_error, noria_here

TEXTS = ["Zoë's scene.blend", "$(id); {} *", "007", "007"]
SAVED = {
    "plain": "\n".join(TEXTS).encode(),
    "windows": "\r\n".join([*TEXTS, "\x1a"]).encode("utf-8-sig"),
    "powershell": "\r\n".join([*TEXTS, ""]).encode("utf-16"),
    "old mac": "\r".join(TEXTS).encode(),
    "padded": "".join(f"\n \n\t{text} \n" for text in TEXTS).encode(),
    "joined": b"".join(f"{text}\n".encode("utf-8-sig") for text in TEXTS),
}


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, no_node: str) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("form", SAVED)
def test_a_line_is_the_text_of_one_argument(form: str) -> None:
    Path("map.txt").write_bytes(SAVED[form])
    template = ("show", "{}", "--to={}.{}")
    lines = plan_lines(template, ["map.txt"])
    assert [line.command(template) for line in lines] == [("show", t, f"--to={t}.{t}") for t in TEXTS]
    assert len({line.key for line in lines}) == len(TEXTS)


@pytest.mark.parametrize(
    ("data", "words"),
    [
        (b"\n \n", "has no lines"),
        ("Zoë\n".encode("cp1252"), "--encoding cp1252"),
        (b"a fine line\nand a\0null\n", "add --null"),
        (b"1\n" + b"x" * 200_000, "line 2 .* at most 131,072 bytes"),
        (b"\xed\xa0\x80", "line 1 is not UTF-8"),
        (b"1\x002\x003\x00", "add --null"),
        ("1\n2\n".encode("utf-16-le"), "--encoding utf-16-le"),
        ("12".encode("utf-16")[:-1], "is not UTF-16"),
    ],
    ids=["empty", "code page", "null", "long", "surrogate", "null-separated", "no mark", "cut"],
)
def test_a_bad_map_is_refused_whole(data: bytes, words: str) -> None:
    Path("map.txt").write_bytes(data)
    with pytest.raises(OperationError, match=words):
        plan_lines(("echo", "{}"), ["map.txt"])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("typed", "words"),
    [
        ("--native --map map.txt -- echo", "has no {}"),
        ("--native script.py --map map.txt", "NativeExecutor"),
        ("--native blender -f 1", "write -- before the command"),
        ("--native --audit 5% -- true", "--audit does not work with --native"),
        ("--native --seed 0 -- true", "--seed does not"),
        ("--native --no-dispute -- true", "--dispute does not"),
        ("--native --memory lots -- true", "--memory"),
        ("--native --time-limit soon -- true", "--time-limit"),
        ("--native --output-dir . -- true", "--output-dir"),
        ("--native --files missing -- true", "--files names 'missing'"),
        ("script.py --time-limit 1h", "--time-limit needs --native"),
        ("script.py --env A=1", "--env needs --native"),
        ("script.py --map map.txt --map map.txt", "a script takes one --map"),
        ("--native --map - --map - -- echo {}", "only one --map can read standard input"),
        ("--native --env NEVER_SET -- true", "not set here"),
        ("script.py more", "unexpected extra argument 'more'"),
    ],
)
def test_a_senseless_option_is_named(typed: str, words: str, capsys: pytest.CaptureFixture[str]) -> None:
    Path("map.txt").write_text("1\n")
    assert_one_line_error(noria_here(capsys, "job", "run", *typed.split()), 2, words)


def test_a_nonce_lasts_as_long_as_its_folder_line_and_attempt() -> None:
    line = Line(1, "a")
    with opened_record(Path("one"), ["echo"], b"") as record:
        first = record.nonce(line, 0)
        others = {record.nonce(line, 1), record.nonce(Line(1, "b"), 0), record.nonce(Line(2, "a", 1), 0)}
    with opened_record(Path("two"), ["echo"], b"") as record:
        assert len({first, record.nonce(line, 0), *others}) == 5
    with opened_record(Path("one"), ["echo"], b"") as record:
        assert record.nonce(Line(9, "a"), 0) == first


def test_a_folder_serves_one_run_and_one_command() -> None:
    def open_and_write(command: str, files: bytes, error: str | None = None) -> None:
        with opened_record(Path("out"), [command], files) as record:
            record.write(Line(), Ending(0, "1", "", error=error))

    with (
        opened_record(Path("out"), ["ecoh"], b"1"),
        pytest.raises(OperationError, match="is running a command"),
    ):
        open_and_write("ecoh", b"1")
    open_and_write("ecoh", b"1", "exit code 127")
    open_and_write("echo", b"1")
    with pytest.raises(OperationError, match=r"another command, `echo`.*another --output-dir"):
        open_and_write("cat", b"1")
    with pytest.raises(OperationError, match="other --files"):
        open_and_write("echo", b"2")
    Path("out", NAME, "run").write_text("?")
    with pytest.raises(OperationError, match="is damaged"):
        open_and_write("echo", b"1")


def test_a_resumed_run_deletes_the_file_that_a_killed_one_was_saving(tmp_path):
    with opened_record(out := tmp_path / "resumed", ["true"], b""):
        (out / "frames").mkdir()
        for name in (".noria-0123456789abcdef.partial", "1.partial"):
            (out / "frames" / name).touch()
    with opened_record(out, ["true"], b""):
        assert [path.name for path in (out / "frames").iterdir()] == ["1.partial"]


@pytest.mark.parametrize("trouble", ["", "no record", "given up"])
def test_a_miner_may_forget_a_result_only_once_its_line_is_recorded(trouble: str) -> None:
    released: list[bool] = []
    result = NativeResult(
        unit_id=bytes(32),
        program=PROGRAM,
        input_id=bytes(32),
        fuel_limit=1,
        status=Status.OK,
        output=pack_output(b"paid", EMPTY_FOLDER),
        fuel=1,
        log=b"",
        replicas=(),
        own_run=False,
        cost=1,
        seconds=1,
        release=partial(released.append, True),
    )
    call = Call(1, 64 << 20, 1, b"", ("echo",), is_resumable=True)
    future = NativeFuture("echo", lambda stdout, _log, **_: bytes(stdout), call, UnitFiles(), None)
    with opened_record(Path("out"), ["echo"], b"") as record:
        calls = CommandMap(["echo"], [Line()], record, UnitFolder((), None), lambda *_: None)
        if trouble == "given up":
            future.cancel()
        else:
            future.add_done_callback(partial(calls._store, Line(), 0))
        if trouble == "no record":
            Path("out", NAME, "lines", Line().key).mkdir()
        future.receive(result)
    assert bool(released) == (not trouble)


def test_a_python_caller_cannot_ask_for_checks_that_a_command_lacks(no_node: str) -> None:
    job = BatchJob(1, {"node": no_node, "audit": 0.5})
    with pytest.raises(BadArgument, match="audit does not work with a native command"):
        run_lines(job, NativeCommand(["echo"], [Line()]), print)
    assert job.handle is None
