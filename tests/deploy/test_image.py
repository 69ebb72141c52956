"""Builds the image from the wheel of ``make wheel``, or that in ``NORIA_WHEEL``, and runs an agent in it."""

import json
import os
import re
import shutil
import signal
import subprocess
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.cli.command import NORIA, file_with, noria
from tests.deploy.manifests import CONTAINER, POD, ROOT
from tests.node.networks import wait_for

pytestmark = [
    pytest.mark.conformance,
    pytest.mark.timeout(1200),
    pytest.mark.skipif(os.geteuid() != 0, reason="the image's files and volumes need root"),
]

AUTHORITIES = Path("/usr/local/share/ca-certificates")
SECURITY = POD["securityContext"]


def run(*command):
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, timeout=600).stdout.strip()


def succeed(*words):
    outcome = noria(*words)
    assert outcome.returncode == 0, outcome.stderr
    return outcome.stdout


@dataclass
class Container:
    """A container of the image. It shares this machine's network and process ids."""

    buildah: list[str]
    name: str

    @property
    def config(self):
        return json.loads(run(*self.buildah, "inspect", self.name))["OCIv1"]["config"]

    def command(self, *words, options=()):
        return [*self.buildah, "run", "--isolation=chroot", *options, self.name, "--", *words]


def make_base(buildah, archive):
    """Make the image ``base`` without a registry. It trusts the same authorities as this machine."""
    hooks = [f'mkdir -p "$1"{AUTHORITIES}', f"sync-in {AUTHORITIES} {AUTHORITIES}"]
    options = [f"--customize-hook={hook}" for hook in hooks if AUTHORITIES.is_dir()]
    run("mmdebstrap", "--variant=apt", *options, "bookworm", archive)
    empty = run(*buildah, "from", "scratch")
    run(*buildah, "add", empty, archive, "/")
    run(*buildah, "commit", "--rm", empty, "base")


@pytest.fixture(scope="module")
def container(tmp_path_factory):
    wheel = os.environ.get("NORIA_WHEEL") or next(ROOT.glob("dist/noria-*.whl"), None)
    assert wheel, "run `make wheel`, or set NORIA_WHEEL"
    folder = tmp_path_factory.mktemp("image")
    context = folder / "context"
    (context / "dist").mkdir(parents=True)
    shutil.copy(wheel, context / "dist")
    shutil.copytree(ROOT / "requirements", context / "requirements")
    buildah = ["buildah", f"--root={folder}/storage", f"--runroot={folder}/run", "--storage-driver=vfs"]
    make_base(buildah, folder / "base.tar")
    options = ["--isolation=chroot", "--pull-never", "--build-arg=BASE=localhost/base", "--tag=noria"]
    run(*buildah, "build", *options, "--file", ROOT / "deploy/Containerfile", context)
    return Container(buildah, run(*buildah, "from", "--pull-never", "localhost/noria"))


@pytest.fixture
def network(tmp_path):
    """The folder of a network whose only miner runs no job itself."""
    folder = tmp_path / "network"
    options = ["--nodes=1", "--units=1", "--no-hosting", "--agents=0", "--agents-only"]
    try:
        succeed("network", "up", "--dir", folder, *options)
        yield folder
    finally:
        noria("network", "down", "--dir", folder)


def pod_volumes(folder, ticket):
    """Yield the options that mount the pod's volumes, with the owners and modes that Kubernetes sets."""
    sources = {volume["name"]: volume for volume in POD["volumes"]}
    for mount in CONTAINER["volumeMounts"]:
        path = folder / mount["name"]
        path.mkdir()
        os.chown(path, 0, SECURITY["fsGroup"])
        path.chmod(0o2777)
        if secret := sources[mount["name"]].get("secret"):
            file_with(path / "..data", ticket).chmod(secret["defaultMode"])
            (path / "ticket").symlink_to("..data")
        yield f"--volume={path}:{mount['mountPath']}"


@contextmanager
def agent_in(container, volumes, log):
    """Run the pod's command until the block ends, and then demand a clean exit within the grace period."""
    words = [*container.config["Entrypoint"], *CONTAINER["args"], "--cores=1", "--memory=2GiB"]
    command = container.command("sh", "-c", 'echo "pid $$"; exec "$@"', "sh", *words, options=volumes)
    with (
        log.open("w") as output,
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output) as process,
    ):
        try:
            pid = wait_for("the container starts", lambda: re.match(r"pid (\d+)\n", log.read_text()), 60)[1]
            try:
                yield
            finally:
                with suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGTERM)
                assert process.wait(POD["terminationGracePeriodSeconds"]) == 0, log.read_text()
        finally:
            process.kill()


def test_noria_is_installed_for_a_user_who_cannot_change_it(container):
    assert container.config["User"] == f"{SECURITY['runAsUser']}:{SECURITY['runAsGroup']}"
    assert run(*container.command("id", "-un")) == "noria"
    assert run(*container.command(*container.config["Entrypoint"], "--version")).startswith("noria ")
    assert run(*container.command("find", "/opt/noria", "-writable")) == ""
    assert run(*container.command("pip", "check")) == "No broken requirements found."
    assert "--disable-userns" in run(*container.command("bwrap", "--help"))


def test_an_agent_in_the_image_runs_a_unit_and_leaves_when_told(container, network, tmp_path):
    def agents():
        return json.loads(succeed("miner", "status", "--dir", network, "--json"))["fleet"]["agents"]

    script = file_with(tmp_path / "sum.py", "def main(n):\n    return sum(range(n))\n")
    job = [script, "--map", file_with(tmp_path / "inputs.jsonl", "1000\n"), "--replicas=1", "--budget=2NOR"]
    volumes = pod_volumes(tmp_path, succeed("miner", "ticket", "--dir", network))
    with agent_in(container, volumes, tmp_path / "agent.log"):
        wait_for("the agent joins", agents, 60, pause=2)
        # A new agent first compiles the runtime, which takes minutes on a busy machine.
        assert "499500" in run(*NORIA, "job", "run", *job, "--node", network)
        wait_for("the miner counts the agent's unit", lambda: agents()[0]["units"] >= 1, 30, pause=2)
    # A lease would last 30 s.
    wait_for("the miner hears that the agent has left", lambda: agents() == [], 15, pause=2)
