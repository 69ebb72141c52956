"""What `test_discovery.py` shares with other tests."""

from __future__ import annotations

import time
from dataclasses import replace
from pathlib import Path
from typing import Any

from noria.network.transport import peer_id
from noria.node.config import NodeConfig
from noria.node.full import FullNode
from noria.node.storage.bls_keystore import write_keystore
from noria.node.storage.node_folder import NodeFolder
from noria.primitives.hexes import format_data
from tests.chain.harness import Network, address, key
from tests.network.settings import seed
from tests.node.served import PASSWORD
from tests.work.modules import SPIN

LOOPBACK = "/ip4/127.0.0.1/tcp/0"


class Machines:
    """Configures nodes of a chain whose registry names real peer ids. By default it begins in an hour."""

    def __init__(self, folder: Path, miners: int = 1, age_seconds: int = -3_600, **changes: Any) -> None:
        self.folder, self.spec = folder, folder / "chain.json"
        spec = Network(folder, miners, genesis_seconds=int(time.time()) - age_seconds).spec
        named = [replace(row, peer_id=peer_id(seed(i)).encode()) for i, row in enumerate(spec.miners)]
        self.spec.write_bytes(replace(spec, miners=tuple(named), **changes).to_json())
        (folder / "spin.wasm").write_bytes(SPIN)
        (folder / "password").write_text(PASSWORD)

    def follower(self, name: str, *via: FullNode, **changes: Any) -> NodeConfig:
        return NodeConfig(
            data_dir=self.folder / name,
            spec=self.spec,
            programs=self.folder,
            listen=(LOOPBACK,),
            bootstrap=tuple(node.transport.addresses[0] for node in via),
            **{"peers": 0, **changes},
        )

    def miner(self, name: str, *via: FullNode, number: int = 0, identity: int | None = None) -> NodeConfig:
        NodeFolder(self.folder / name).write_seed(seed(number if identity is None else identity))
        keystore = self.folder / f"{number}.key.json"
        if not keystore.exists():
            write_keystore(keystore, key(number), PASSWORD, rounds=100)
        return self.follower(
            name,
            *via,
            miner_keystore=keystore,
            miner_address=format_data(address(number)),
            password_file=self.folder / "password",
        )


def node_of(config: NodeConfig) -> FullNode:
    return FullNode(config, "noria/0")
