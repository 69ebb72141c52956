"""A real miner whose own jail fails serves native calls through real agents."""

import os
import subprocess
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from noria import NativeExecutor, NoMachine
from tests.cli.command import NORIA
from tests.cli.market_network import User
from tests.client.runtime import python_runtime
from tests.cluster.cluster_lab import Lab
from tests.compatibility.released_code import COMMIT_7, unpack_release
from tests.native.detached.sleepers import sleeper
from tests.native.jails import require_jail
from tests.node.networks import call, wait_for

pytestmark = [pytest.mark.soak, pytest.mark.timeout(900)]
SECONDS = 60
SMALL = {"time_limit": "10m", "memory": "256 MiB"}


class NativeLab(Lab):
    @contextmanager
    def without_jail(self):
        (program := self.folder / "bin" / "bwrap").parent.mkdir(exist_ok=True)
        program.write_text("#!/bin/sh\necho no namespace >&2\n")
        program.chmod(0o755)
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("PATH", f"{program.parent}:{os.environ['PATH']}")
            yield

    def agent(self, name):
        words = ["agent", "--ticket", self.folder / "ticket", "--name", name, "--dir", self.folder / name]
        words += ["--native", "--cores", "1", "--lifetime", "1h"]
        process = self.stack.enter_context(
            subprocess.Popen([*NORIA, *words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        )
        self.stack.callback(process.kill)
        self.wait_for_agent(name)
        return process

    def native(self):
        return call(self.network.nodes[0], "noria_status")["native"]


@pytest.fixture
def lab(tmp_path, monkeypatch):
    require_jail()
    python_runtime()
    monkeypatch.chdir(tmp_path)
    with ExitStack() as stack:
        made = NativeLab(tmp_path, stack)
        for name, value in User(made.network, tmp_path).environment.items():
            monkeypatch.setenv(name, value)
        with made.without_jail():
            made.run("network", "up", "--agents", "0", "--native")
        made.run("miner", "ticket", "--native", "--output", tmp_path / "ticket")
        yield made


def test_a_detached_queue_outlives_its_client_and_its_agent(lab):
    assert "only on its agents" in lab.native()["problem"]
    with lab.without_jail():
        jailless = lab.agent("jailless")
    with pytest.raises(NoMachine, match="noria agent --native"), NativeExecutor(**SMALL) as executor:
        executor.submit(abs, -1).result(SECONDS)
    jailless.terminate()
    assert "runs only sandbox units" in jailless.communicate(timeout=SECONDS)[0]

    first = lab.agent("first")
    with pytest.raises(NoMachine, match=r"3,\d+ s, not 7,200 s"), NativeExecutor(time_limit="2h") as executor:
        executor.submit(abs, -1).result(SECONDS)
    roster = lab.network.node_folder(lab.network.nodes[0]) / "fleet" / "native-agents"
    wait_for("the roster", roster.exists, SECONDS)
    first.terminate()
    assert first.wait(SECONDS) == 0

    options = {"resume": "sweep", "detach": "1d", **SMALL}
    with NativeExecutor("100 NOR", **options) as executor:
        for number in range(3):
            executor.submit(sleeper(4), number)
        executor.leave(timeout=SECONDS)
    preempted = lab.agent("preempted")
    wait_for("a running call", lambda: lab.native()["running"], SECONDS)
    preempted.terminate()
    assert preempted.wait(SECONDS) == 0
    assert list((lab.folder / "preempted").iterdir()) == []
    assert lab.native()["running"] == 0

    lab.agent("last")
    wait_for("the results", lambda: lab.native()["kept"] == 3, SECONDS)
    with NativeExecutor("100 NOR", **options) as executor:
        assert [executor.submit(sleeper(4), number).result(SECONDS) for number in range(3)] == [0, 1, 2]
    assert lab.network.log(lab.network.nodes[0]).read_text().count("native_call_ended") == 3


@pytest.mark.parametrize("previous", ["miner", "agent"])
def test_a_call_runs_if_the_miner_or_its_agent_has_the_previous_release(tmp_path, monkeypatch, previous):
    @contextmanager
    def release_of(role):
        with monkeypatch.context() as patch:
            if role == previous:
                patch.setenv("PYTHONPATH", str(source))
            yield

    def report(text):
        print(text)
        Path("copy.txt").write_text(Path("rows.txt").read_text())
        return len(text)

    require_jail()
    python_runtime()
    source = unpack_release(COMMIT_7, tmp_path / "release")
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    Path("rows.txt").write_text("1,2")
    with ExitStack() as stack:
        lab = NativeLab(tmp_path, stack)
        for name, value in User(lab.network, tmp_path).environment.items():
            monkeypatch.setenv(name, value)
        up = ["network", "up", "--agents", "0", "--native", "--dir", lab.network.folder]
        with lab.without_jail(), release_of("miner"):
            subprocess.run([*NORIA, *up], check=True, timeout=4 * SECONDS)
        lab.run("miner", "ticket", "--native", "--output", tmp_path / "ticket")
        with release_of("agent"):
            lab.agent("agent")
        with NativeExecutor(files=["rows.txt"], output="results", **SMALL) as executor:
            future = executor.submit(report, "hello")
            assert future.result(SECONDS) == 5
            assert (future.files["copy.txt"], future.log.strip()) == (b"1,2", "hello")
            with pytest.raises(ZeroDivisionError):
                executor.submit(divmod, 1, 0).result(SECONDS)
