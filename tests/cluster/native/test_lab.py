"""A real miner whose own jail fails serves native calls through real agents."""

import os
import subprocess
from contextlib import ExitStack, contextmanager

import pytest

from noria import NativeExecutor, NoMachine
from tests.cli.command import NORIA
from tests.cli.market_network import User
from tests.client.runtime import python_runtime
from tests.cluster.cluster_lab import Lab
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
