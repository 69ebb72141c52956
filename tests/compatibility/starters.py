"""Runs each command that starts a node on a release's folders, and returns the settings that it builds.

`starters-5.json` is the output of `python -m tests.compatibility.starters` with the source of 0.5.0.
"""

import json
import os
import shlex
import shutil
import tarfile
import tempfile
from contextlib import chdir, redirect_stdout
from dataclasses import asdict
from io import StringIO
from pathlib import Path
from unittest.mock import patch

from noria.cli.main import _run
from noria.node.config import NodeConfig
from noria.node.full import FullNode
from noria.primitives.errors import OperationError
from tests.network.public_files import public_chain

ARCHIVES = Path(__file__).parent / "archives"
ACCOUNT = "0x70997970C51812dc3A010C7d01b50e0d17dc79C8"
RELAY = "/ip4/127.0.0.1/tcp/1/p2p/12D3KooWA"
MINE = "mine --dir miner --network network"
SERVE = "network serve --dir miner"
OPTIONS = (
    "--cores 3 --ask '2 gwei' --no-jury --hosting --oracle --oracle-deny a.test --hours 18-8 --memory 1GiB "
    f"--native-for {ACCOUNT} --native-connect a.test --native-storage 2 --relay off --relay {RELAY} --mdns "
    "--listen /ip4/127.0.0.1/tcp/7 --external /ip4/127.0.0.1/tcp/8 --rpc-host 0.0.0.0 --rpc-port 8545 --full "
    "--log-level debug --no-register-enclave"
)
MEMBER = {"name": "uni", "code": "hbqy7rk2va6hm3xe", "host": "127.0.0.1", "port": 0, "rpc_port": 0}
BUSY_MEMBER = MEMBER | {
    "cores": 3,
    "enclave": True,
    "pccs": "http://127.0.0.1:1",
    "register_enclave": False,
    "hosting": True,
    "full": True,
    "relay": ["off", RELAY],
    "oracle": {"oracle": True, "oracle_hosts": [], "oracle_roots": None, "oracle_deny": ["a.test"]},
    "native": {"native": True, "native_for": [ACCOUNT], "native_connect": ["a.test"]},
    "fleet": {"agents": 0, "agents_only": True, "batch": "/batch.toml"},
    "sharing": {"job_memory_mb": 1024, "hours": "always"},
    "gateway": {"gateway": 0, "gateway_block": ["spam"], "gateway_rate": 0},
}
VARIABLES = {
    "NORIA_TRUST_CLOCK": "true",
    "NORIA_ORACLE_DENY": "b.test",
    "NORIA_ORACLE_PROXY": "http://127.0.0.1:2",
    "NORIA_NATIVE_PROXY": "http://127.0.0.1:3",
    "NORIA_NATIVE": "true",
    "NORIA_ORACLE_STORAGE_MB": "100",
}


def built_config(line):
    """Run a command until it creates its node, and return that node's settings."""
    with (
        patch.object(FullNode, "__init__", side_effect=OperationError("built")) as created,
        patch("noria.operate.miner.machine.try_jail", return_value=""),
        patch("noria.operate.miner.options.total_cores", return_value=8),
        patch("noria.operate.network.group.node.write_pid_file"),
        patch("faulthandler.enable", os.close),
        chdir("."),
    ):
        _run(shlex.split(line))
    return created.call_args.args[0]


def _differences(line):
    defaults = asdict(NodeConfig())
    values = {name: value for name, value in asdict(built_config(line)).items() if value != defaults[name]}
    values["oracle_deny"] = sorted(values.get("oracle_deny", ()))
    return json.loads(json.dumps(values, default=str).replace(f"{Path.cwd()}/", ""))


def _member(stored, text=None):
    Path("miner/group.json").write_text(json.dumps(stored))
    Path("miner/node.toml").unlink(missing_ok=True)
    if text:
        Path("miner/node.toml").write_text(text)
    first = _differences(SERVE)
    assert _differences(SERVE) == first, "a restart has other settings"
    return first


def _starts(is_newest):
    yield "node", _differences("node --config network/node-1.toml")
    yield "mine", _differences(MINE)
    if not is_newest:
        return
    Path("miner/node").mkdir(exist_ok=True)
    shutil.copy("network/chain.json", "miner/node")
    yield "mine with saved peers", _differences("mine --dir miner")
    with patch.dict(os.environ, VARIABLES):
        yield "node with variables", _differences("node --config network/node-1.toml --cores 3")
        yield "mine with variables", _differences(f"{MINE} --agents 0")
        yield "mine with options", _differences(f"{MINE} {OPTIONS}")
        yield "member with options", _member(BUSY_MEMBER)
    yield "member", _member(MEMBER)
    Path("miner/node/chain.json").write_bytes(public_chain(1)[0].to_json())
    yield "founder", _member(MEMBER | {"kind": "public"})
    yield "founder with a file", _member(BUSY_MEMBER | {"kind": "public"}, "faucet = false\nmax_peers = 64")


def record(folder):
    """Return the settings that differ from `NodeConfig`'s defaults, for each archive and starter."""
    found = {}
    for name in ("stored", "stored-2", "stored-3", "stored-4", "stored-5"):
        with tarfile.open(ARCHIVES / f"{name}.tar.xz") as archive:
            wanted = [each for each in archive if each.name.startswith(("./miner", "./network"))]
            archive.extractall(folder / name, [each for each in wanted if "/store" not in each.name])
        with chdir(folder / name), patch.dict(os.environ, XDG_STATE_HOME=str(folder), NORIA_MODELS=""):
            found |= {f"{name}: {starter}": values for starter, values in _starts(name == "stored-5")}
    return found


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary, redirect_stdout(StringIO()):
        rows = [f"{json.dumps(key)}: {json.dumps(value)}" for key, value in record(Path(temporary)).items()]
    print("{\n" + ",\n".join(rows) + "\n}")
