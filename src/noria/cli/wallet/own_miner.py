"""Finds this machine's miner for the commands about money. It imports slowly, so other users skip it."""

from __future__ import annotations

import os

from noria.account.wallet import WALLET_VARIABLE, wallet_address
from noria.cli.mining.account import miner_node
from noria.cli.shared.output import note, warn
from noria.operate.miner.folder import chosen_folder
from noria.operate.miner.local_miner import LocalMiner, NoServer, miner_with
from noria.primitives.addresses import checksum_address
from noria.primitives.types import Address


async def find_holder(owner: Address | None, node: str | None) -> tuple[Address | None, str | None]:
    """Return the account whose balance the user means, or None for the wallet, and the node to ask."""
    miner = LocalMiner(chosen_folder(None)) if owner is None else miner_with(owner)
    if miner is None or miner.address is None:
        return owner, node
    if owner is not None:
        try:
            return owner, node or await miner_node(miner)
        except NoServer as error:
            warn(f"{error}; asking your default network instead")
            return owner, None
    shown = checksum_address(miner.address)
    if wallet_address() is None and not os.environ.get(WALLET_VARIABLE):
        note(f"you have no wallet, so this is the account of the miner in {miner.path}, {shown}")
        return miner.address, node or await miner_node(miner)
    note(f"this is your wallet; for the miner's earnings, run `noria wallet balance {shown}`")
    return None, node
