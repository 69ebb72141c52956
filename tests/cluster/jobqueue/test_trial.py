"""``noria miner test-batch`` has the settings and the surroundings of the miner."""

import os
import socket
import subprocess
import sys
from contextlib import contextmanager

import msgspec
import pytest

from noria.cluster.tickets import TicketStore
from noria.node.config import NodeConfig
from noria.node.services.batch import SITE, save_site
from noria.node.services.fleet import agents_host
from noria.node.storage.node_folder import NodeFolder
from noria.operate.miner.jobqueue.batch_site import dialling_first, find_site
from noria.primitives.errors import BadArgument
from tests.cluster.jobqueue.tables import profile
from tests.cluster.jobqueue.trial_peer import PEER


@contextmanager
def a_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener.getsockname()[1]


def a_miner(folder, port, *, is_running, **settings):
    """Leave the files of a miner that has taken agents."""
    node = NodeFolder(folder)
    node.fleet.mkdir(parents=True)
    TicketStore(node.fleet).publish([f"/ip4/127.0.0.1/tcp/{port}/p2p/{PEER}"])
    config = NodeConfig(data_dir=folder)
    for name, value in settings.items():
        object.__setattr__(config, name, value)
    if is_running:
        node.fleet_status.touch()
    return save_site(config, (), node.fleet, "127.0.0.1", port)


@pytest.mark.parametrize(
    ("listen", "given", "has_batch", "host"),
    [
        ("127.0.0.1", None, True, "0.0.0.0"),
        ("127.0.0.1", None, False, "127.0.0.1"),
        ("127.0.0.1", "127.0.0.1", True, "127.0.0.1"),
        ("192.0.2.1", None, True, "192.0.2.1"),
    ],
)
def test_only_its_owner_keeps_a_miner_with_batch_jobs_on_loopback(listen, given, has_batch, host):
    config = NodeConfig(listen=(f"/ip4/{listen}/tcp/30400",))
    object.__setattr__(config, "agents_host", given)
    assert agents_host(config, has_batch=has_batch) == host


def test_the_trial_takes_the_settings_of_a_miner_that_has_no_batch_system_yet(tmp_path):
    a_miner(tmp_path, 30401, is_running=False, native_paths=("/apps",))
    found = find_site(tmp_path / "batch.toml", tmp_path, None, None, (), ["/opt/python"])
    tried = found.complete(profile(native=True))
    assert (found.site.host, found.site.port) == ("127.0.0.1", 30401)
    assert tried.folder == NodeFolder(tmp_path).fleet / "batch"
    assert tried.agent_options == ("--native-path=/apps", "--native-python=/opt/python")
    with pytest.raises(BadArgument, match="pass the file"):
        find_site(None, tmp_path, None, None)


@pytest.mark.parametrize("is_running", [True, False])
def test_the_trial_has_the_variables_and_the_python_of_a_running_miner(tmp_path, monkeypatch, is_running):
    with monkeypatch.context() as service:
        service.delenv("SLURM_CONF", raising=False)
        service.setenv("SGE_ROOT", "/opt/\udcff")
        service.setenv("NORIA_PASSWORD", "secret")
        service.setattr(sys, "executable", "/service/python")
        site = a_miner(tmp_path, 30401, is_running=is_running)
    assert "NORIA_PASSWORD" not in site.environment
    monkeypatch.setenv("SLURM_CONF", "/shell")
    found = find_site(tmp_path / "batch.toml", tmp_path, None, None)
    with found.environment():
        seen = os.environ.get("SLURM_CONF"), os.environ.get("SGE_ROOT") == "/opt/\udcff"
    assert seen == ((None, True) if is_running else ("/shell", False))
    assert found.complete(profile()).command[0] == ("/service/python" if is_running else sys.executable)
    assert os.environ["SLURM_CONF"] == "/shell"


def test_the_settings_that_a_released_miner_has_saved_still_count(tmp_path):
    a_miner(tmp_path, 30401, is_running=True)
    saved = {"file": "/batch.toml", "folder": "/jobs", "host": "127.0.0.1", "port": 30401, "keys": []}
    (NodeFolder(tmp_path).fleet / SITE).write_bytes(msgspec.json.encode(saved))
    found = find_site(None, tmp_path, None, None)
    assert (found.site.file, found.site.host, found.miner_port) == ("/batch.toml", "127.0.0.1", 30401)


@pytest.mark.slow
def test_a_job_starts_its_agent_only_if_it_reaches_the_running_miner():
    def run(port):
        command = dialling_first(["echo", "the agent"], ["/ip4/127.0.0.1/tcp/1"], port)
        return subprocess.run([*command, "runs"], capture_output=True, text=True, timeout=60).stdout

    with a_port() as port:
        assert run(port) == "the agent runs\n"
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        assert "does not reach the miner's port" in run(closed.getsockname()[1])
