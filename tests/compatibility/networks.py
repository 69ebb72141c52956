"""Open the folders that a user of a release has left beside a local network (``archives/state-*``)."""

import dataclasses
import shutil
import tarfile
from contextlib import asynccontextmanager
from pathlib import Path

from noria.node.config_sources import load_config
from noria.node.devnet.layout import load_network
from tests.client.runtime import python_runtime
from tests.compatibility.stored import NETWORK, USER
from tests.node.served import served

FORMER_PEERS = shutil.ignore_patterns("known-peers")
"""A copy must not dial their ports, which another program may have now."""


def unpack(name, folder):
    """Extract an archive, and give its folders the names that `tests.compatibility.stored` expects."""
    python_runtime()
    with tarfile.open(Path(__file__).with_name("archives") / f"{name}.tar.xz") as archive:
        archive.extractall(folder, filter="tar")
    (folder / NETWORK).symlink_to(folder / "noria-network")
    (folder / USER).symlink_to(folder / "home" / ".local" / "share" / "noria")
    return folder


@asynccontextmanager
async def served_alone(stored, scratch):
    """Run a copy of the first node without peers, and yield the URL of its RPC."""
    network = load_network(shutil.copytree(stored / NETWORK, scratch / "network", ignore=FORMER_PEERS))
    config, _ = load_config(network.config(network.nodes[0]), {}, {})
    alone = {"listen": ("/ip4/127.0.0.1/tcp/0",), "bootstrap": (), "install_models": False}
    config = dataclasses.replace(config, **alone, native=False, hosting=False, gateway=None)
    async with served(config) as (_, url):
        yield url
