"""A feature that needs Linux refuses with one sentence, before it creates anything."""

import json
from pathlib import Path

import pytest

from noria.operate.network.group.folder import Member, save_member

ACCOUNT = "0x70997970C51812dc3A010C7d01b50e0d17dc79C8"
OF_MINERS = {
    "--native": "--native",
    f"--native-for {ACCOUNT}": "--native",
    "--native --gpus all": "--native",
    "--native --agents 0 --agents-only": "--native",
    "--when-idle": "--when-idle",
    "--agents 0 --batch batch.toml": "a batch system",
}
SETTINGS = {"native": "true", "enclave": "true", "when_idle": "true", "batch": '"batch.toml"'}
REFUSED = {
    **{f"noria {name} {flags}": what for name in ("network up", "mine") for flags, what in OF_MINERS.items()},
    **{f"noria node {flags}": what for flags, what in OF_MINERS.items() if "batch" not in flags},
    **{f"noria node --config {name}.toml": f"--{name.replace('_', '-')}" for name in SETTINGS},
    "noria node --agents 0 --batch batch.toml": "--batch",
    "noria node --enclave": "--enclave",
    "noria mine --enclave": "--enclave",
    "noria network up --enclaves": "--enclaves",
    "noria network up --enclaves --science --reporter-program python-science": "--enclaves",
    "noria network create lab --machines 1 --reporter-program python-science": "creating a group",
    "noria network join 127.0.0.1:1/hbqy7rk2va6hm3xe": "a group's miner",
    "noria network up --dir member": "a group's miner",
    "noria network serve --dir member": "a group's miner",
    "noria agent --ticket ticket": "an agent",
    "noria agent --ticket ticket --native --gpus all": "--native",
    "noria service print mine": "a systemd service",
    "noria service print --system node": "a systemd service",
    "noria enclave check": "running an enclave",
    "noria enclave build": "an enclave's image",
    "noria miner test-batch": "a batch system",
    "noria job run --native --local --output-dir results -- true": "--native with --local",
    "from noria.node.config import NodeConfig; NodeConfig(native=True)": "--native",
    "from noria.node.devnet.creation import NetworkPlan; NetworkPlan(enclaves=True)": "--enclaves",
    "from noria.operate.network.local import LocalOptions; LocalOptions(settings={'native': 1})": "--native",
    "from noria.operate.network.local import LocalOptions; LocalOptions(fleet={'batch': 'a'})": "--batch",
    "from noria.jail.machine import Machine; Machine(None, None)": "a jail for native calls",
}
CONTROL = "import os; os.mkdir('brief'); os.rmdir('brief')"


@pytest.mark.long
def test_each_feature_refuses_with_one_sentence_and_creates_nothing(mac):
    for name, value in SETTINGS.items():
        (mac.home / f"{name}.toml").write_text(f"{name} = {value}\n")
    # A home folder may have come from a Linux machine.
    (mac.home / "member").mkdir()
    save_member(mac.home / "member", Member("lab", "hbqy7rk2va6hm3xe"))
    before = sorted(mac.home.rglob("*"))

    script = Path(__file__).with_name("refusing.py")
    outcomes = json.loads(mac.output("python", "-B", "-P", script, CONTROL, *REFUSED))

    assert outcomes.pop(CONTROL) == [0, "", ["brief"]]
    sentence = "error: {} needs Linux, but this machine runs macOS: use a Linux machine or a Linux VM\n"
    assert outcomes == {case: [1, sentence.format(feature), []] for case, feature in REFUSED.items()}
    assert sorted(mac.home.rglob("*")) == before
