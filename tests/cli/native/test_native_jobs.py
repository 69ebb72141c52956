"""`noria job run --native` on a local network of real nodes."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from PIL import Image

from noria.batch.native.record import NAME
from noria.client.resume.folder import open_folder
from noria.client.resume.tables import ResumeTables
from noria.market.requester.verification.verified_result import VerifiedResult
from tests.cli.command import NORIA, assert_one_line_error, noria
from tests.cli.native.folders import query
from tests.client.resume.bans import ban_until_now
from tests.conftest import REPOSITORY
from tests.native.jails import require_jail
from tests.node.networks import wait_for

pytestmark = pytest.mark.long

SCRIPT = """
if [ "$1" = held ]; then touch waiting; until [ -e go ]; do sleep 0.05; done; rm waiting go; fi
if [ "$1" = bad ]; then echo "no such scene" >&2; exit 3; fi
echo "$(cat greeting.txt) $1 $(date +%N%s)" | tee "$1.txt"
"""
RUN = ("job", "run", "--native", "--memory", "1GiB", "--time-limit", "100s", "--budget", "20 NOR")
MAP = (*RUN, "--files", "greeting.txt", "--output-dir", "out", "--map", "map.txt")
COMMAND = ("--", "sh", "-c", SCRIPT, "sh", "{}")


@pytest.fixture(scope="module")
def network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    require_jail()
    home = tmp_path_factory.mktemp("native")
    folder = home / "network"
    with pytest.MonkeyPatch.context() as patch:
        for name in ("NORIA_WALLET", "NORIA_JOBS", "XDG_STATE_HOME", "XDG_DATA_HOME"):
            patch.setenv(name, str(home / name))
        patch.setenv("NORIA_NODE", str(folder))
        try:
            up = noria("network", "up", "--native", "--nodes", "1", "--units", "1", "--dir", folder)
            assert up.returncode == 0, up
            yield folder
        finally:
            noria("network", "down", "--dir", folder)


@pytest.fixture(autouse=True)
def _in_own_folder(network: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("greeting.txt").write_text("hello")


def saved(*lines: str) -> str:
    return "".join(Path(f"out/{line}.txt").read_text() for line in lines)


def costs_in(log: str) -> dict[str, Any]:
    [line] = (line for line in log.splitlines() if line.startswith("{"))
    return dict(json.loads(line))


def test_a_map_runs_only_what_its_folder_lacks() -> None:
    Path("map.txt").write_text("one\r\nbad\r\n\r\ntwo words\r\n", encoding="utf-16")
    first = noria(*MAP, *COMMAND)
    assert_one_line_error(first, 1, "1 of 3 lines failed")
    for words in (
        "chain: ",
        "line 2 (bad) failed",
        "exit code 3",
        "| no such scene",
        "call ran on ",
        "not verified",
    ):
        assert words in first.stderr
    assert first.stdout == saved("one", "two words")
    assert first.stdout.startswith("hello one ")

    Path("out/one.txt").unlink()
    Path("map.txt").write_text("new\none\ntwo words\n")
    second = noria(*MAP, *COMMAND)
    assert "2 lines done, 0 failed, 1 done before" in second.stderr
    assert (second.returncode, second.stdout) == (0, saved("new", "one", "two words"))
    assert saved("one") not in first.stdout

    third = noria(*MAP, *COMMAND)
    assert (third.returncode, third.stdout) == (0, second.stdout)
    assert "nothing was spent" in third.stderr

    with closing(open_folder(Path("out", NAME))) as folder:
        stored = ResumeTables(folder).finished(query("select max(id) from results")[0][0])
    receipt = stored.result.result(VerifiedResult).replicas[0].receipt
    ban_until_now(receipt.genesis_root, receipt.miner)
    fourth = noria(*MAP, *COMMAND)
    assert "miner has been banned" in fourth.stderr
    assert (fourth.returncode, fourth.stdout) == (0, saved("new", "one", "two words"))
    assert set(fourth.stdout.splitlines()).isdisjoint(second.stdout.splitlines())
    assert "nothing was spent" in noria(*MAP, *COMMAND).stderr

    Path("greeting.txt").write_text("goodbye")
    assert_one_line_error(noria(*MAP, *COMMAND), 2, "other --files")


@pytest.mark.soak
def test_a_killed_run_resumes_and_pays_each_line_once(network: Path) -> None:
    Path("map.txt").write_text("first\nheld\nlast\n")
    with subprocess.Popen([*NORIA, *MAP, *COMMAND], stdout=subprocess.DEVNULL) as killed:
        try:
            [waiting] = wait_for("the held call", lambda: list(network.rglob("waiting")), 90)
            wait_for("a finished line", lambda: query("select 1 from results"), 90)
            assert_one_line_error(noria(*MAP, *COMMAND), 1, f"process {killed.pid} is running")
        finally:
            killed.kill()
    before = len(query("select 1 from results"))
    # A second run of the held line would never be let go.
    waiting.with_name("go").touch()
    again = noria(*MAP, "--json", *COMMAND)
    assert again.returncode == 0, again
    rows = [json.loads(line) for line in again.stdout.splitlines()]
    assert [(row["line"], row["output"]) for row in rows] == list(
        enumerate(map(saved, ("first", "held", "last")), start=1)
    )
    costs = costs_in(again.stderr)
    assert (costs["done"], costs["verified"]) == (3 - before, False)
    assert 0 < int(costs["spent_wei"]) <= sum(int(row["cost_wei"]) for row in rows[1:])


def test_a_single_command_exits_with_its_status() -> None:
    outcome = noria(*RUN, "--time-limit", "1s", "--", "sleep", "60")
    assert_one_line_error(outcome, 12)
    assert "time limit of 1 s" in outcome.stderr
    assert "standard input" not in outcome.stderr
    assert_one_line_error(noria(*RUN, "--", "no-such-program"), 1, "no-such-program")


def test_a_command_gets_a_long_standard_input() -> None:
    data = bytes(range(256)) * 10_000
    piped = subprocess.run([*NORIA, *RUN, "--", "cat"], input=data, capture_output=True)
    assert piped.stdout == data


@pytest.mark.skipif(shutil.which("blender") is None, reason="Blender is not installed")
def test_the_blender_example_renders_a_frame() -> None:
    script = REPOSITORY / "examples/blender/scene.py"
    subprocess.run(["blender", "-b", "-P", script, "--", "64", "1"], check=True, timeout=120)
    Path("frames.txt").write_text("7\n")
    options = ("--files", "scene.blend", "--output-dir", "frames", "--map", "frames.txt")
    outcome = noria(*RUN, *options, "--", "blender", "-b", "scene.blend", "-o", "//frame-####", "-f", "{}")
    assert outcome.returncode == 0, outcome
    assert "mounted file-systems" not in outcome.stderr
    with Image.open("frames/frame-0007.png") as frame:
        assert frame.size == (64, 36)
        assert len(set(frame.tobytes())) > 100
