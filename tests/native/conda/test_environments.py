"""A machine installs locks from a channel on loopback, and runs calls with them."""

import os
import platform
import re
import subprocess
import sys
import threading
import time
from concurrent.futures import CancelledError
from contextlib import closing
from types import SimpleNamespace
from urllib.parse import urlsplit

import msgspec
import pytest
from structlog.testing import capture_logs

from noria import NativeExecutor
from noria._core import MachineFailure
from noria.jail.conda import archives, environments
from noria.jail.conda.locks import SUBDIRS, conda_need
from noria.jail.packages import Packages
from noria.jail.protocol.calls import Call, CommandPackages
from noria.jail.protocol.outputs import split_output
from noria.native import local
from noria.native.limits import NativeCallOptions
from noria.primitives.disk.file_lock import try_lock
from noria.work.units.receipts import Status
from tests.native.conda.channel import PLACEHOLDER, SUBDIR, Channel
from tests.native.jails import Bench, require_jail
from tests.native.package_index import publish  # noqa: F401

pytest.importorskip("rattler")
pytestmark = pytest.mark.long

ENTRY_POINT = "[console_scripts]\ntool = tool:main\n"
DOOMED = """
import pathlib, sys
from noria.jail.protocol.calls import Call
from noria.jail.machine import Machine, MachineSettings
from noria.jail.packages import Packages
folder, channels = pathlib.Path(sys.argv[1]), {"tiny": sys.argv[2]}
settings = MachineSettings(folder / "machine", 1, 1 << 30, 1 << 30, niceness=0, conda_channels=channels)
machine = Machine(settings, Packages(folder / "packages", 1 << 30))
call = Call(1, 1 << 30, 60, b"", command=("true",), conda=(sys.argv[3],))
machine.start(0, call, memoryview(b""), None, folder / "spool").result()
"""


@pytest.fixture
def channel(tmp_path):
    with Channel(tmp_path / "channels") as channel:
        yield channel


def bench_of(folder, channel, bytes_max=1 << 30, **settings):
    packages = Packages(folder / "packages", bytes_max, reserve_bytes=1)
    settings.setdefault("conda_channels", {channel.name: channel.url})
    return Bench(folder / "machine", installer=packages, reserve_bytes=1, **settings)


@pytest.fixture
def bench(tmp_path, channel):
    bench = bench_of(tmp_path, channel)
    with closing(bench.machine):
        yield bench


def test_a_command_runs_from_a_lock_that_is_installed_once(tmp_path, channel, bench):
    record = 'echo "$PKG_NAME $PKG_VERSION $PKG_BUILDNUM $GREETING" >> "$PREFIX/order"'
    lock = (
        channel.add(
            "a", files={"bin/cat": f"#!/bin/sh\necho {PLACEHOLDER}"}, depends=["b"], post_link=record
        ),
        channel.add("b", "2.5", subdir="noarch", post_link=record, activate="export GREETING=hi OWN=conda"),
    )
    script = "cat; /bin/cat $CONDA_PREFIX/order; echo $GREETING $OWN; touch $CONDA_PREFIX/new || echo fixed"
    runs = [bench.start(script, conda=lock, owner=owner, env=(("OWN", "call"),)) for owner in range(3)]
    for run in runs:
        assert b"/packages/conda\nb 2.5 0 hi\na 1.0 0 hi\nhi call\nfixed\n" in run.result(150).output
    bench.machine.close()
    again = bench_of(tmp_path, channel)
    with closing(again.machine):
        assert again.stdout("", command=("b",), conda=lock) == "b 2.5\n"
        assert again.stdout("command -v b || echo none") == "none\n"
    assert sorted(channel.downloads) == ["a-1.0-0.tar.bz2", "b-2.5-0.tar.bz2"]


def failure(bench, lock, **options):
    with pytest.raises(MachineFailure) as caught:
        bench.run("true", conda=tuple(lock), **options)
    return str(caught.value)


def until(condition):
    ends = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < ends
        time.sleep(0.01)


def prefixes(folder):
    return list(folder.glob("packages/wheels/*/prefix"))


def test_a_machine_takes_only_its_owners_channels_and_its_own_processor(tmp_path, channel, bench):
    line = channel.add("a")
    [other] = set(SUBDIRS.values()) - {SUBDIR}
    foreign = channel.add("b", subdir=other)
    stranger = line.replace("tiny/", "other/")
    needs = map(conda_need, ([line], [line, stranger], [foreign]))
    assert list(map(bench.machine.has_command, needs)) == [True, False, False]
    assert "nothing from the channel other: its owner can add" in failure(bench, [line, stranger])
    assert f"is for {other}" in failure(bench, [foreign])
    assert "2 builds of a" in failure(bench, [line, channel.add("a", "2.0")])
    assert not channel.requests
    assert "no command 'absent': the conda environment lacks it" in failure(
        bench, [line], command=("absent",)
    )
    bench.machine.close()
    withdrawn = bench_of(tmp_path, channel, conda_channels={})
    with closing(withdrawn.machine):
        assert not withdrawn.machine.has_command(conda_need([line]))
        assert "nothing from the channel tiny" in failure(withdrawn, [line])


def test_a_build_for_another_machine_is_refused_also_once_it_is_installed(channel, bench, monkeypatch):
    level = channel.add("_x86_64-microarch-level", "1", files={}, depends=["__archspec 1.* zen99"])
    usual = ["__unix", "__glibc >=2.17,<3.0.a0", '__osx[when="python<3"]']
    lock = channel.add("a", depends=usual, constrains=["__linux >=3"]), *[level][: SUBDIR == "linux-64"]
    assert bench.stdout("a", conda=lock) == "a 1.0\n"
    model = failure(bench, [channel.add("b", depends=["__archspec 1.* zen99"])])
    assert "b needs __archspec 1.* zen99, but this machine has the processor" in model
    monkeypatch.setattr(platform, "release", lambda: "2.6.32-754.el6")
    assert "a needs __linux >=3, but this machine has 2.6.32:" in failure(bench, lock, owner=1)


def test_the_activation_begins_with_the_files_variables(tmp_path, channel, bench):
    script = 'export CFLAGS="-I $CFLAGS" OWN=conda OMP_NUM_THREADS=1 ID=$(cat /proc/sys/kernel/random/uuid)'
    defaults = {"etc/conda/env_vars.d/b.json": '{"CFLAGS": "default"}'}
    scripted, plain = (channel.add("a", activate=script),), (channel.add("b", files=defaults),)

    def seen(lock, flags, owner=0):
        variables = ("CFLAGS", flags), ("OMP_NUM_THREADS", "4"), ("OWN", "file")
        call = NativeCallOptions(conda=lock, conda_variables=variables).with_variables((("OWN", "call"),))
        fields = {"conda": lock, "env": call.env, "conda_variables": call.conda_variables}
        return bench.stdout("echo $CFLAGS $OWN $OMP_NUM_THREADS $ID", owner=owner, **fields).split()

    first = seen(scripted, "-O3")
    assert first[:-1] == ["-I", "-O3", "call", "1"]
    assert seen(scripted, "-O3", owner=1) == first
    assert seen(scripted, "-O0")[:2] == ["-I", "-O0"]
    assert seen(plain, "-O3") == ["-O3", "call", "4"]
    assert len(prefixes(tmp_path)) == 2
    assert not list(tmp_path.glob("machine/jails/activation-*"))


def test_a_bad_download_is_named_without_the_url_and_is_not_repeated(tmp_path, channel, monkeypatch):
    logins = []
    channel.on_request = lambda handler: logins.append(handler.headers["Authorization"])
    url = channel.url.replace("://", "://me:hunter2@")
    bench = bench_of(tmp_path, channel, conda_channels={"tiny": url, "bad": f"{url}/t/hunter2"})
    line = channel.add("a")
    with closing(bench.machine):
        wrong = [failure(bench, [line[:-64] + "0" * 64]) for _ in range(3)]
        absent = failure(bench, [line.replace("tiny/", "bad/")])
        monkeypatch.setattr(archives, "ARCHIVE_BYTES_MAX", 100)
        large = failure(bench, [line])
    assert all("does not have the SHA-256 hash" in text for text in wrong)
    assert "a-1.0-0.tar.bz2 cannot be downloaded from bad: HTTP status 404" in absent
    assert "it has more than" in large
    assert not re.search("hunter2|127.0.0.1", f"{wrong} {absent} {large} {bench.machine.settings}")
    assert logins == ["Basic bWU6aHVudGVyMg=="] * 4
    assert not list(tmp_path.glob("packages/*/*"))


def test_a_failed_script_is_named_and_runs_once_for_many_calls(tmp_path, channel, bench, monkeypatch):
    script = 'cat /proc/sys/kernel/random/uuid; echo no data > "$PREFIX/.messages.txt"; exit 3'
    lock = (channel.add("a", post_link=script),)
    runs = [bench.start("true", conda=lock, owner=owner) for owner in range(4)]
    reasons = {str(run.exception(150)).partition("\n")[0] for run in runs}
    [reason] = reasons | {failure(bench, lock).partition("\n")[0]}
    assert re.search("post-link script of a has failed with exit code 3.* no data", reason)
    assert not prefixes(tmp_path)
    monkeypatch.setattr(environments, "time", SimpleNamespace(monotonic=lambda: time.monotonic() + 3600))
    assert reason not in failure(bench, lock)


@pytest.mark.parametrize(
    ("package", "reason"),
    [
        ({"files": {"bin/.a-pre-link.sh": "true"}}, "a needs a pre-link script"),
        ({"activate": "exit 0"}, "ends the shell"),
        ({"activate": "export A=$(seq 20000)"}, "more than 64 KiB of variables"),
        ({"post_link": "mkdir -p $(printf 'd/%.0s' $(seq 1500))"}, "128 levels"),
        ({"post_link": "kill -9 -1"}, "signal SIGKILL while running the post-link script of a"),
        ({"post_link": "head -c 30M /dev/urandom > big; sleep 100"}, "no space for the conda environment"),
        ({"files": {"zeros": bytes(12 << 20)}}, "no space for the conda environment"),
    ],
    ids=["pre-link", "exit", "variables", "depth", "crash", "filler", "bomb"],
)
def test_a_bad_package_fails_for_free_and_leaves_nothing(tmp_path, channel, package, reason):
    bench = bench_of(tmp_path, channel, (10 if "space" in reason else 1000) << 20)
    with closing(bench.machine):
        assert reason in failure(bench, [channel.add("a", **package)])
    assert not prefixes(tmp_path)
    assert not list(tmp_path.glob("packages/new/*"))


def test_a_script_reaches_nothing_but_its_own_prefix(tmp_path, channel, bench):
    shared = channel.add("shared")
    assert bench.stdout("shared", conda=(shared,)) == "shared 1.0\n"
    [victim] = prefixes(tmp_path)
    (outside := tmp_path / "outside").mkdir()
    outside.chmod(0o777)
    os.mkfifo(outside / "pipe", 0o600)
    script = f"""
        for file in {outside}/new {victim}/bin/shared /packages/archives/* /packages/tools/rattler/new; do
            echo evil 2> /dev/null >> $file && echo "wrote $file"
        done > report
        (echo > /dev/tcp/127.0.0.1/{urlsplit(channel.url).port}) 2> /dev/null && echo connected >> report
        grep " /packages/[at][^ ]* [^ ]* rw" /proc/mounts >> report
        echo "secret=$SECRET" >> report
        echo 'echo changed' >> shared
        mkfifo pipe; ln -s {outside} folder; ln -s {outside}/pipe link
        mkdir closed; echo hidden > closed/file; chmod 0 closed/file closed; chmod 6777 shared
    """
    lock = channel.add("evil", depends=["shared"], post_link=script), shared
    seen = bench.stdout(
        "cd $CONDA_PREFIX/bin; cat report closed/file; shared; stat -c %a shared; ls pipe || echo no pipe",
        conda=lock,
        env=(("SECRET", "hunter2"),),
    )
    assert seen == "secret=\nhidden\nshared 1.0\nchanged\n755\nno pipe\n"
    assert bench.stdout("shared", conda=(shared,), owner=1) == "shared 1.0\n"
    assert [(one.name, one.stat().st_mode & 0o777) for one in outside.iterdir()] == [("pipe", 0o600)]
    assert outside.stat().st_mode & 0o777 == 0o777


def test_an_archive_cannot_write_outside(tmp_path, channel, bench):
    (outside := tmp_path / "outside").mkdir()
    outside.chmod(0o777)
    lines = [
        channel.add("up", files={f"{'../' * 30}{outside}/up": "evil"}),
        channel.add("linked", links={"door": str(outside)}, files={"door/linked": "evil"}),
    ]
    for line in lines:
        assert "the conda environment cannot be installed" in failure(bench, [line])
    assert not list(outside.iterdir())


def test_an_unused_environment_makes_room_but_a_used_one_stays(tmp_path, channel):
    first, second = ((channel.add(name, post_link="head -c 6M /dev/urandom > big"),) for name in "ab")
    for is_used in True, False:
        bench = bench_of(tmp_path, channel, 10 << 20)
        with closing(bench.machine):
            if is_used:
                assert bench.stdout("a", conda=first) == "a 1.0\n"
                assert "no space" in failure(bench, second)
            else:
                assert bench.stdout("b", conda=second) == "b 1.0\n"
        [prefix] = prefixes(tmp_path)
        assert (prefix / "bin" / "a").exists() == is_used


def test_an_environment_that_can_never_fit_removes_no_other(tmp_path, channel):
    bench = bench_of(tmp_path, channel, 10 << 20)
    with closing(bench.machine):
        assert bench.stdout("a", conda=(channel.add("a"),)) == "a 1.0\n"
    bench = bench_of(tmp_path, channel, 10 << 20)
    with closing(bench.machine):
        assert "no space" in failure(bench, [channel.add("b", post_link="truncate -s 1G big")])
    assert any((prefix / "bin" / "a").exists() for prefix in prefixes(tmp_path))


def test_a_set_up_has_one_core_and_the_variables_of_an_activation(channel, bench):
    script = "env -u OMP_NUM_THREADS nproc > $PREFIX/cores"
    lock = (channel.add("a", post_link=script, activate="export NAME=$CONDA_DEFAULT_ENV"),)
    seen = bench.stdout("cat $CONDA_PREFIX/cores; echo $NAME $CONDA_SHLVL", conda=lock)
    assert seen == "1\n/packages/conda 1\n"


def test_a_requester_has_one_private_installation_at_a_time_which_is_logged(tmp_path, channel, bench):
    endless = channel.add("endless", post_link="chmod 4755 endless; touch began; sleep 600")
    with capture_logs() as logs:
        first = bench.start("true", conda=(endless,), requester="eve")
        until(lambda: list(tmp_path.glob("packages/new/*/*/prefix/bin/began")))
        [made] = tmp_path.glob("packages/new/*/environment")
        assert made.stat().st_mode & 0o077 == 0
        second = bench.start("a", conda=(channel.add("a"),), owner=1, requester="eve")
        assert bench.stdout("b", conda=(channel.add("b"),), owner=2, requester="bob") == "b 1.0\n"
        assert (second.done(), second.note) == (False, "waiting for another of your conda environments")
        first.stop()
        assert second.result(150).status == Status.OK
        until(first.done)
    ends = sorted((one["requester"], one["ok"]) for one in logs if one["event"] == "native_conda_set_up")
    assert ends == [("bob", True), ("eve", False), ("eve", True)]


def test_a_function_keeps_its_python_and_its_subprocesses_get_the_environment(channel, bench):
    own = bench.machine.view.own.program.name
    files = {f"bin/{name}": "#!/bin/sh\necho conda $GREETING" for name in ("python", own)}
    activate = "export GREETING=hi PYTHONHOME=/nowhere LD_PRELOAD=absent.so HOME=/nowhere"
    lock = (channel.add("snake", files=files, activate=activate),)
    source = """
        import os, subprocess
        result = subprocess.getoutput("python"), os.environ["HOME"], os.environ.get("LD_PRELOAD")
    """
    assert bench.value(source, conda=lock) == ("conda hi", "/.home", None)
    assert bench.stdout("echo $PYTHONHOME $HOME", conda=lock) == "/nowhere /.home\n"


def test_the_programs_of_wheels_keep_their_python(channel, bench, publish):  # noqa: F811
    own = bench.machine.view.own
    tool = {"tool.py": "def main(): print('wheel')", "tool-1.0.dist-info/entry_points.txt": ENTRY_POINT}
    publish("tool", "1.0", files=tool)
    names = "python", "python3", own.program.name
    lock = (channel.add("snake", files={f"bin/{name}": "#!/bin/sh\necho conda" for name in names}),)
    call = Call(1, 512 << 20, 120, b"", command=("sh", "-c", "python3; tool"), conda=lock)
    call = call.with_packages(CommandPackages(own.version, False, ("tool==1.0",)))
    assert bench.stdout("", **msgspec.structs.asdict(call)) == "conda\nwheel\n"
    source = "import subprocess; result = subprocess.getoutput('python3; tool')"
    assert bench.value(source, conda=lock, packages=call.packages) == "conda\nwheel"


def test_the_environments_python_forgets_the_wheels_of_a_function(channel, bench):
    files = {"lib/python3.9/site-packages/own.py": "", "bin/python": f"#!/bin/sh\ntouch {PLACEHOLDER}/ran$3"}
    source = """
        import os, site, sys
        sys.path[:0] = "/packages/0", "/packages/conda/lib"
        site.addsitedir("/packages/conda/lib/python3.9/site-packages")
        result = [one for one in sys.path if one.startswith(("/packages", "/noria"))]
        result += [os.path.exists("/packages/conda/rancompileall")]
    """
    found = bench.value(source, conda=(channel.add("snake", files=files),))
    assert found == ["/packages/conda/lib", "/packages/conda/lib/python3.9/site-packages", True]


def test_r_counts_the_cores_of_its_call(channel, bench):
    lock = (channel.add("r-base", files={"bin/Rscript": "#!/bin/sh\ngrep -c ^processor /proc/cpuinfo"}),)
    assert bench.stdout("Rscript", conda=lock) == "1\n"


def test_an_installation_shows_its_steps_is_free_and_can_be_stopped(tmp_path, channel, bench):
    asked, answer = threading.Event(), threading.Event()
    channel.on_request = lambda _: asked.set() or answer.wait(120)
    lock = (channel.add("a", post_link="until [ -e go ]; do sleep 0.02; done"),)
    for step in "downloading conda package 1 of 1", "running the post-link script of a":
        run = bench.start("a", conda=lock)
        until(lambda run=run, step=step: run.note == step and asked.is_set())
        run.stop()
        with pytest.raises(CancelledError):
            run.result(30)
        answer.set()
        assert not list(tmp_path.glob("packages/new/*"))
    run = bench.start("a", conda=lock, seconds=2)
    until(lambda: list(tmp_path.glob("packages/new/*/*/prefix/bin/a")))
    time.sleep(2.1)
    assert run.limit_ends_at is None
    next(tmp_path.glob("packages/new/*/*/prefix/bin")).joinpath("go").touch()
    ended = run.result(150)
    assert (ended.status, ended.milliseconds < 2000, run.note) == (Status.OK, True, "")


def test_a_machine_that_is_killed_in_a_script_installs_anew(tmp_path, channel):
    script = "echo ran >> log; mkdir closed; chmod 0 closed; until [ -e go ]; do sleep 0.02; done"
    lock = (channel.add("a", post_link=script),)
    words = [sys.executable, "-c", DOOMED, str(tmp_path), channel.url, *lock]
    with subprocess.Popen(words) as doomed:
        try:
            until(lambda: list(tmp_path.glob("packages/new/*/*/prefix/bin/closed")))
        finally:
            doomed.kill()
    bench = bench_of(tmp_path, channel)
    with closing(bench.machine):
        assert not list(tmp_path.glob("packages/new/*"))
        run = bench.start("cat $CONDA_PREFIX/bin/log", conda=lock)
        until(lambda: list(tmp_path.glob("packages/new/*/*/prefix/bin/closed")))
        next(tmp_path.glob("packages/new/*/*/prefix/bin")).joinpath("go").touch()
        assert split_output(run.result(150).output)[0] == b"ran\n"
    assert len(channel.downloads) == 1


def test_local_machines_keep_environments_in_the_users_cache(tmp_path, channel, monkeypatch):
    monkeypatch.setenv("NORIA_CACHE", str(tmp_path / "cache"))
    (tmp_path / "cache" / "conda").mkdir(parents=True)
    lock = (channel.add("a"),)
    with (tmp_path / "cache" / "conda" / "0.lock").open("a") as of_another_program:
        assert try_lock(of_another_program)
        for name in "first", "second":
            bench = Bench(tmp_path / name, trusts_calls=True, conda_channels={"tiny": channel.url})
            with closing(bench.machine):
                assert bench.stdout("a", conda=lock) == "a 1.0\n"
    assert len(list(tmp_path.glob("cache/conda/1/wheels/*/prefix"))) == len(channel.downloads) == 1


def test_a_local_executor_prints_the_step_of_a_long_installation(tmp_path, channel, monkeypatch, capsys):
    monkeypatch.setenv("NORIA_CACHE", str(tmp_path / "cache"))
    monkeypatch.setenv("NORIA_CONDA_CHANNELS", channel.option)
    monkeypatch.setattr(local, "NOTE_SECONDS", 0.02)
    channel.add("a")
    (file := tmp_path / "environment.yml").write_text("channels: [tiny]\ndependencies: [a]\n")
    printed = []

    def has_printed():
        printed.append(capsys.readouterr().err)
        return "noria: downloading conda package 1 of 1\n" in "".join(printed)

    channel.on_request = lambda handler: handler.path.endswith("0.tar.bz2") and until(has_printed)
    require_jail()
    with NativeExecutor.local(conda=file) as executor:
        assert executor.submit(subprocess.getoutput, "a").result() == "a 1.0"
    assert has_printed()
