"""What `noria job run --native` reads and refuses before it pays."""

from pathlib import Path

import pytest

from noria.batch.job.batch_job import BatchJob
from noria.batch.native.command import NativeCommand
from noria.batch.native.lines import Line, plan_lines
from noria.batch.native.record import NAME
from noria.batch.native.running import run_lines
from noria.primitives.errors import BadArgument, OperationError
from tests.cli.command import assert_one_line_error, noria_here
from tests.cli.native.folders import add_ending, opened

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


def test_a_nonce_lasts_as_long_as_its_folder_and_line() -> None:
    line = Line(1, "a")
    with opened("echo") as store:
        first = store.nonce(line)
        others = {store.nonce(Line(1, "b")), store.nonce(Line(2, "a", 1))}
    with opened("echo", folder="two") as store:
        assert len({first, store.nonce(line), *others}) == 4
    with opened("echo") as store:
        assert store.nonce(Line(9, "a")) == first


def test_a_folder_serves_one_run_and_one_command() -> None:
    Path("data").write_text("1")
    with opened("ecoh"), pytest.raises(OperationError, match="is running a command"):
        opened("ecoh").__enter__()
    add_ending(error="exit code 127")
    with opened("echo", files=["data"]):
        add_ending()
    with pytest.raises(OperationError, match=r"another command, `echo`.*another --output-dir"):
        opened("cat", files=["data"]).__enter__()
    Path("data").write_text("22")
    with pytest.raises(OperationError, match="other --files"):
        opened("echo", files=["data"]).__enter__()
    Path("out", NAME, "run").write_text("?")
    with pytest.raises(OperationError, match="is damaged"):
        opened("echo").__enter__()


def test_a_resumed_run_deletes_the_file_that_a_killed_one_was_saving():
    with opened("true"):
        Path("out/frames").mkdir()
        for name in (".noria-0123456789abcdef.partial", "1.partial"):
            Path("out/frames", name).touch()
    with opened("true"):
        assert [path.name for path in Path("out/frames").iterdir()] == ["1.partial"]


def test_a_complete_folder_gives_its_output_without_a_node(no_node, capfd):
    with opened("echo"):
        add_ending(stdout=b"kept\n")
    words = "job", "run", "--native", "--node", no_node, "--output-dir", "out", "--", "echo"
    done = noria_here(capfd, *words)
    assert (done.returncode, done.stdout, "nothing was spent" in done.stderr) == (0, "kept\n", True)


def test_a_python_caller_cannot_ask_for_checks_that_a_command_lacks(no_node: str) -> None:
    job = BatchJob(1, {"node": no_node, "audit": 0.5})
    with pytest.raises(BadArgument, match="audit does not work with a native command"):
        run_lines(job, NativeCommand(["echo"], [Line()]), print)
    assert job.handle is None
