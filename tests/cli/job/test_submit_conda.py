"""`noria job submit --conda`, with real processes on loopback."""

from pathlib import Path

import pytest

from tests.cli.command import unwrapped
from tests.cli.job.script_group import HOSTING, Laptop
from tests.cli.network.computers import Computers
from tests.cli.network.computers import computer as computer
from tests.native.conda.channel import SUBDIR, Channel
from tests.native.jails import require_jail

pytestmark = [pytest.mark.soak, pytest.mark.usefixtures("runtime"), pytest.mark.timeout(1_200)]

SWEEP = """
import subprocess
from noria import NativeExecutor

def greeting():
    return subprocess.check_output(["hello"], text=True)

print("the script says", greeting())
with NativeExecutor(conda="env.yml", resume="sweep", memory="256 MiB") as executor:
    print("its call says", executor.submit(greeting).result())
NativeExecutor(conda="unlocked.yml")
"""


def test_scripts_and_their_calls_get_conda_programs(computer: Computers, tmp_path: Path, monkeypatch) -> None:
    require_jail()
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    for name, package in {"env": "hello", "unlocked": "hello", "broken": "broken", "new": "new"}.items():
        Path(f"{name}.yml").write_text(f"channels: [tiny]\ndependencies: [{package}]\n")
    Path("other.yml").write_text("channels: [other]\ndependencies: [hello]\n")
    Path(".gitignore").write_text("*.lock\n")
    Path("sweep.py").write_text(SWEEP)
    Path("greet.hi").write_text("#!/usr/bin/env hello\n")
    with Channel(tmp_path / "channel") as channel:
        channel.add("hello", post_link="sleep 8")
        channel.add("broken", post_link="sleep 8; exit 1")
        channel.add("new", depends=["__glibc >=2.999"])
        monkeypatch.setenv("CONDA_OVERRIDE_GLIBC", "2.999")
        monkeypatch.setenv("NORIA_CONDA_CHANNELS", f"{channel.option},other={channel.url}")
        monkeypatch.setenv("CONDA_SUBDIR", SUBDIR)
        host = computer("host")
        host.found_alone(*HOSTING, "--native-conda", channel.option)
        laptop = Laptop(computer("laptop"), host)

        def submit(*words: str) -> str:
            done = laptop.run("submit", "--time-limit", "1h", "--memory", "512MiB", "--conda", *words)
            print(done.stderr, done.stdout)
            return unwrapped(done.stderr + done.stdout)

        assert "--native-conda other" in submit("other.yml", "greet.hi")
        assert not laptop.records()
        assert "the script has ended: " in submit("broken.yml", "broken")
        assert "back in your wallet" in laptop.run("collect", laptop.records()[0].job, "--wait").stdout
        said = submit("new.yml", "new")
        assert "needs __glibc >=2.999" in said
        assert "has not read its result" not in said
        laptop.run("collect", max(record.job for record in laptop.records()), "--wait")

        def finish() -> str:
            job = max(record.job for record in laptop.records())
            log = laptop.run("logs", job, "--follow").stdout
            laptop.run("collect", job, "--wait")
            print(log)
            return log

        said = submit("env.yml", "greet.hi")
        assert "the script waits to start: " in said
        assert "You can leave" in said
        assert "\nhello 1.0\n" in finish()
        submit("env.yml", "sweep.py")
        log = finish()
    assert "the script says hello 1.0" in log
    assert "its call says hello 1.0" in log
    assert "noria conda lock" in log
    laptop.assert_only_work_and_fees_are_spent()
