"""A client solves against channels on loopback, and keeps the locks."""

import asyncio
import hashlib
import json
import os
import signal
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from noria.native.conda import CondaLocks, lock_of, solving, source_of
from noria.native.conda.lock_files import TITLE, LockedEnvironment, write_lock
from noria.primitives.errors import InvalidOption
from tests.cli.command import assert_one_line_error, noria
from tests.native.conda.channel import SUBDIR, Channel
from tests.native.conda.projects import forge as forge
from tests.native.conda.projects import publish_later, write_environment

pytestmark = pytest.mark.long
LOCK = Path(f"env.yml.{SUBDIR}.lock")


@pytest.fixture(autouse=True)
def _for_this_processor(forge, monkeypatch):
    monkeypatch.setenv("CONDA_SUBDIR", SUBDIR)


def test_a_lock_lasts_until_the_packages_of_its_file_change(forge, capsys, monkeypatch):
    monkeypatch.setenv("NORIA_CONDA_CHANNELS", forge.option.replace("//", "//ann:secret@"))
    first = forge.add("a", depends=["b", "__glibc >=2.17"]), forge.add("b", subdir="noarch")
    forge.add("a", "9", depends=["__glibc >=2.34"])
    assert lock_of(write_environment("defaults::a", channels="defaults")) == first
    assert "skips Anaconda's channel `defaults`" in capsys.readouterr().err
    newer = publish_later(forge, "a", "2")
    forge.requests.clear()
    script = "from noria.native.conda import lock_of; print(*lock_of('env.yml'))"
    without = "import sys; sys.modules.update(yaml=None, rattler=None)"
    shown = subprocess.check_output([sys.executable, "-c", f"{without}; {script}"], text=True)
    assert tuple(shown.split()) == first

    write_environment("defaults::a  # needed", channels="defaults", more="variables: {A: b}")
    found = CondaLocks().environment(source_of("env.yml"))
    assert (found.lock, found.variables, forge.requests) == (first, (("A", "b"),), [])
    assert source_of(LOCK) == found
    assert "secret" not in LOCK.read_text()

    assert lock_of(write_environment("a")) == (newer,)
    assert "env.yml has changed" in capsys.readouterr().err
    LOCK.write_text(LOCK.read_text().replace("a-2", "a-9"))
    with pytest.raises(InvalidOption, match="damaged or edited"):
        lock_of("env.yml")


def test_an_earlier_channel_wins_unless_only_a_later_one_fits(forge, tmp_path, monkeypatch):
    with Channel(tmp_path / "channels", "lab") as lab:
        monkeypatch.setenv("NORIA_CONDA_CHANNELS", f"{forge.option},{lab.option}")
        expected = {forge.add("a", depends=["b >=2"]), lab.add("b", "2"), lab.add("c")}
        lab.add("a", "2")
        forge.add("b")
        forge.add("c", "2")
        file = write_environment("a", f"lab/{SUBDIR}::c", channels=f"conda-forge, '{lab.url}'")
        assert set(lock_of(file)) == expected


async def test_only_a_call_with_gpus_gets_builds_for_cuda(forge):
    assert asyncio.get_running_loop()  # As in a notebook.
    plain, for_cuda = forge.add("torch"), forge.add("torch", "2", depends=["__cuda >=12"])
    assert lock_of(["torch"], has_gpus=True) == (for_cuda,)
    assert lock_of(["torch"]) == (plain,)
    with pytest.raises(InvalidOption, match="CUDA need a call with GPUs"):
        lock_of(["torch=2"])


def test_a_resume_folder_keeps_the_locks_that_have_no_other_place(forge, tmp_path, monkeypatch, capsys):
    first = (forge.add("a"),)
    # Unlike a folder's permissions, this stops root too.
    monkeypatch.setattr("noria.native.conda.option.write_lock", write_only_elsewhere)
    values = ["a"], write_environment("a")
    for _ in range(2):
        locks = CondaLocks.for_resume("sweep", is_local=False)
        assert [locks.environment(source_of(value)).lock for value in values] == [first, first]
        newer = publish_later(forge, "a", "2")
    assert "cannot write env.yml" in capsys.readouterr().err
    assert lock_of(["a"]) == (newer,)
    with pytest.raises(InvalidOption, match="no lock can be written"):
        locks.store("env.yml")


def write_only_elsewhere(path, *contents):
    if path.parent == Path.cwd():
        raise OSError(30, "Read-only file system")
    write_lock(path, *contents)


def test_the_channel_completes_the_hashes_of_an_explicit_lock(forge):
    lines = forge.add("a"), forge.add("b", subdir="noarch")
    forge.add("a", "2")
    md5 = hashlib.md5((forge.folder / SUBDIR / "a-1.0-0.tar.bz2").read_bytes()).hexdigest()
    text = f"@EXPLICIT\n{forge.url}/{SUBDIR}/a-1.0-0.tar.bz2#{md5}\n{forge.url}/noarch/b-1.0-0.tar.bz2\n"
    Path("a.pin.txt").write_text(text)
    assert lock_of("a.pin.txt") == lines
    for wrong, words in (
        (text.replace(md5, "0" * 32), "another MD5"),
        (text.replace("b-1", "b-3"), "not list"),
    ):
        Path("a.pin.txt").write_text(wrong)
        with pytest.raises(InvalidOption, match=words):
            lock_of("a.pin.txt")


def test_each_failure_of_the_solver_has_its_remedy(forge, monkeypatch):
    forge.add("a", depends=["b"])
    forge.add("b")
    forge.add("c", depends=["b 7"])
    monkeypatch.setenv(
        "NORIA_CONDA_CHANNELS", f"{forge.option},typo={forge.url.replace('//', '//u:secret@')}-typo"
    )
    monkeypatch.setattr(solving, "LOCK_LINES_MAX", 1)
    for packages, words in (
        (["a=7"], "needs a 7.*, which does not exist .* glibc 2.28 .*--from-history"),
        (["r-bot"], "needs r-bot, which does not exist"),
        (["c"], "(?s)has no solution .* glibc 2.28 .*--from-history.*b ==7"),
        (["a[b"], "in place of a package"),
        (["typo::a"], "channel that is unknown or out of reach"),
        (["a[channel=elsewhere]"], "write it as CHANNEL::NAME"),
        (["a"], "needs 2 packages, but a call has at most 1"),
    ):
        with pytest.raises(InvalidOption, match=words) as raised:
            lock_of(packages)
        assert "secret" not in str(raised.value)
    monkeypatch.setattr(solving, "current_grant", object)
    with pytest.raises(InvalidOption, match=r"submitted script cannot solve.*noria conda lock FILE"):
        lock_of(["a"])


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_silent_channel_ends_at_the_time_limit_or_with_ctrl_c(forge, monkeypatch, is_interrupted):
    over = threading.Event()
    first = threading.Lock()
    tools = []
    wait = solving.SolverClock._wait
    monkeypatch.setattr(solving.SolverClock, "_wait", lambda own, tool: tools.append(tool) or wait(own, tool))
    monkeypatch.setattr(solving, "SOLVE_SECONDS", 60 if is_interrupted else 1)

    def hold(_):
        if is_interrupted and first.acquire(blocking=False):
            os.kill(os.getpid(), signal.SIGINT)
        over.wait(60)

    forge.on_request = hold
    earlier = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt if is_interrupted else InvalidOption) as raised:
            lock_of(write_environment("a"))
    finally:
        signal.signal(signal.SIGINT, earlier)
        over.set()
    assert is_interrupted or "not solved within 1 s" in str(raised.value)
    assert (tools[0].wait(10), LOCK.exists()) == (-signal.SIGKILL, False)


def names_in(lock):
    return [line.partition("#")[0].rpartition("/")[2].removesuffix(".tar.bz2") for line in lock]


def test_an_export_keeps_every_version_that_it_can_and_names_the_others(forge, capsys):
    forge.add("pip")
    forge.add("ca-certificates", "2025.1")
    for version in "1.1", "3.0":
        forge.add("ssl", version, depends=["ca-certificates"])
    forge.add("python", "3.9.2", depends=["ssl >=3"])
    forge.add("python", "3.10.0", depends=["ssl"])
    for version in "1.2.3", "1.2.4":
        forge.add("stats", version, depends=["python"])
    pins = "ca-certificates=2020.1=h_0", "ssl=1.1=h_0", "python=3.9.1=h_0", "vc=14=h_0"
    lock = lock_of(write_environment(*pins, "stats=1.2.3=py_0", channels="defaults"))
    assert names_in(lock)[2:] == ["python-3.9.2-0", "ssl-3.0-0", "stats-1.2.3-0"]
    told = capsys.readouterr().err
    assert "ca-certificates 2020.1 to 2025.1, ssl 1.1 to 3.0, python 3.9.1 to 3.9.2" in told
    assert "leaves out vc" in told
    with pytest.raises(InvalidOption, match=r"See line 7 \(stats\)"):
        lock_of(write_environment(*pins, "stats=1.1.0=py_0", channels="defaults"))


def test_a_file_by_hand_loses_only_the_builds_of_defaults(forge):
    line = forge.add("a", "1.2.3")
    assert lock_of(write_environment("a=1.2.3=h_0", channels="defaults")) == (line,)
    for pin, channels in ("a=1.2.2=h_0", "defaults"), ("a=1.2.3=h_0", "conda-forge"):
        with pytest.raises(InvalidOption, match="See line 3"):
            lock_of(write_environment(pin, channels=channels))


@pytest.mark.parametrize(
    ("name", "old", "new"), [("CUDA", "12.4", "13.0"), ("GLIBC", "2.17", "2.34"), ("CUDA_ARCH", "7.0", "9.0")]
)
def test_a_lock_follows_a_chosen_system_and_outlasts_the_choice(forge, monkeypatch, name, old, new):
    lines = {each: forge.add("a", each, depends=[f"__{name.lower()} >={each}"]) for each in (old, new)}
    file = write_environment("a")
    for version in old, new:
        monkeypatch.setenv(f"CONDA_OVERRIDE_{name}", version)
        assert lock_of(file, has_gpus=True) == (lines[version],)
    monkeypatch.delenv(f"CONDA_OVERRIDE_{name}")
    assert lock_of(file, has_gpus=True) == (lines[new],)


def test_a_lock_of_an_earlier_release_stays(forge, monkeypatch):
    line = f"conda-forge/{SUBDIR}/a-1-0.conda#{'0' * 64}"
    digest = hashlib.sha256(json.dumps([[line], []]).encode()).hexdigest()
    recipe = hashlib.sha256(json.dumps([["a", "pip"], ["conda-forge"], "b>=1"]).encode()).hexdigest()
    origin = {"text": "", "recipe": recipe, "digest": digest, "variables": [], "included": []}
    LOCK.write_text(f"{TITLE}\n# {json.dumps(origin)}\n{line}\n")
    monkeypatch.setenv("CONDA_OVERRIDE_GLIBC", "2.34")
    assert lock_of(write_environment("a", "pip: [b >= 1]")) == (line,)
    assert LockedEnvironment((line,)).digest == digest


def test_a_channel_may_keep_its_archives_elsewhere(forge):
    line = forge.add("a")
    listing = json.loads((index := forge.folder / SUBDIR / "repodata.json").read_text())
    listing["info"]["base_url"] = f"{forge.url}-files/flat/"
    index.write_text(json.dumps(listing | {"repodata_version": 2}))
    assert lock_of(["a"]) == (line,)


def test_a_lock_of_pixi_gives_its_own_files(forge, monkeypatch):
    line = forge.add("python", "3.12.1")
    archive, sha256 = line.replace(forge.name, forge.url, 1).split("#")
    wheel = f"{forge.url}/b-1.0-py3-none-any.whl"
    Path("pixi.lock").write_text(
        f"version: 6\nenvironments:\n  default:\n    channels:\n    - url: {forge.url}/\n    packages:\n"
        f"      {SUBDIR}:\n      - conda: {archive}\n      - pypi: {wheel}\npackages:\n"
        f"- conda: {archive}\n  sha256: {sha256}\n"
        f"- pypi: {wheel}\n  name: b\n  version: '1.0'\n  sha256: {'ab' * 32}\n{'#' * (300 << 10)}\n"
    )
    assert lock_of("pixi.lock") == (line, f"pip/b-1.0-py3-none-any.whl#{'ab' * 32}")
    assert not forge.requests
    text = Path("pixi.lock").read_text()
    Path("local.lock").write_text(text.replace(wheel, "./").replace(f"  sha256: {'ab' * 32}\n", ""))
    with pytest.raises(InvalidOption, match=r"has '(-e )?\./?'"):
        lock_of("local.lock")
    monkeypatch.setenv("CONDA_SUBDIR", "linux-aarch64" if SUBDIR == "linux-64" else "linux-64")
    with pytest.raises(InvalidOption, match="pixi workspace platform add"):
        lock_of("pixi.lock")


def test_the_command_locks_files_for_other_machines(forge):
    line = forge.add("a", subdir="linux-aarch64")
    locked = noria(
        "conda", "lock", "--gpus", write_environment("a"), environment={"CONDA_SUBDIR": "linux-aarch64"}
    )
    assert (locked.returncode, locked.stdout) == (0, "env.yml.linux-aarch64-cuda.lock\n")
    assert lock_of(locked.stdout.strip()) == (line,)
    assert_one_line_error(noria("conda", "lock", "missing.yml"), 2, "does not exist")
