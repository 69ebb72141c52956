"""Finds the key of a miner's account on this machine."""

from __future__ import annotations

import os
from pathlib import Path

from noria.execution.accounts import Keystore
from noria.node.config_sources import load_config
from noria.node.errors import InvalidConfiguration
from noria.operate.miner.folder import ACCOUNT, known_folders, read_account
from noria.primitives.errors import BadArgument, bad_argument
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address


def configured_account(config: Path) -> PrivateKey:
    """Decrypt the miner's account that a node's configuration file names, or raise `BadArgument`."""
    from noria.node.services.market import account_key

    with bad_argument(InvalidConfiguration):
        settings, _ = load_config(config, os.environ, {"mine_jobs": True})
    account = account_key(settings)
    if account is None:
        raise BadArgument(f"{config} has no miner_account_keystore: pass the file of a miner's node")
    return account


def folder_secret(account: Address) -> bytes | None:
    """Return an account's key from the folder of one of this machine's miners."""
    for folder in known_folders():
        if [stored.address for stored in Keystore(folder / ACCOUNT).list()[:1]] == [account]:
            return read_account(folder).secret
    return None
