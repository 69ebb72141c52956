"""Selects a public network for this user's jobs and wallet, and reports its state."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from noria.account.providers.light.access import LightAccess
from noria.account.providers.network_access import finality_problem
from noria.account.providers.public_network import (
    fetch_file,
    locator_of,
    open_file,
    open_public,
    public_values,
    stored_file,
)
from noria.account.providers.saved_network import GroupNetwork, save_network
from noria.account.wallet import NoFaucet, Wallet, open_wallet, request_funds
from noria.bindings.access import ChainAccessError
from noria.client.estimates.quotes import ASKED_MAX, read_offers
from noria.client.job.setup import GAS_WEI
from noria.network.joining.file_sources import Locator
from noria.operate.reports import Report
from noria.primitives.amounts import short_amount
from noria.primitives.errors import OperationError
from noria.primitives.types import NOR, Wei

JOB_WEI: Final = Wei(2 * NOR + GAS_WEI)
"""The default budget of a job, and its gas. A wallet with this much needs no faucet yet."""


@dataclass(frozen=True, slots=True)
class PublicInUse:
    """The summary of a public network that this user has just selected for jobs.

    Attributes
    ----------
    miners, cores
        The number of miners that have answered, and of their cores.
    balance, received
        The wallet's proven balance, and what the faucet has just paid.
    """

    name: str
    genesis_root: bytes
    miners: int
    cores: int
    balance: Wei
    received: Wei


async def use_public_network(locator: Locator, report: Report) -> PublicInUse:
    """Verify a network's file and its chain, save the network, and ask its faucet.

    Raises
    ------
    NetworkFileError, NoNode, OperationError
        If the network is unusable. An earlier choice then stays, unless the message says otherwise.
    """
    warn = partial(report, "warning")
    file = await asyncio.to_thread(fetch_file, locator, warn)
    if warning := file.spec.rehearsal_warning:
        warn(warning)
    name = file.spec.name
    wallet = open_wallet()
    try:
        access = await open_file(file, warn)
    except ChainAccessError as error:
        raise OperationError(
            f"the file of {name} is valid, but its seeds prove no recent block: {error}. Nothing was "
            "selected: check this machine's connection and clock, and try again"
        ) from error
    async with access:
        public = public_values(file, locator.place)
        save_network(GroupNetwork(name, file.genesis_root, (), "", b"", access.url, public=public))
        try:
            received, refusal = await _fill(access, wallet, report)
            balance = await access.balance(wallet.address)
            offers = (await read_offers(access))[:ASKED_MAX]
        except ChainAccessError as error:
            raise OperationError(f"{name} is saved, but {error}") from error
    if refusal is not None:
        if not balance:
            raise OperationError(f"{name} is saved, but your wallet is empty, and {refusal}")
        warn(refusal)
    if balance < JOB_WEI:
        contact = f", or ask {file.contact} to send coins to {wallet}" if file.contact else ""
        warn(
            f"a job with the default budget needs {short_amount(JOB_WEI)} including gas, and your wallet has "
            f"{short_amount(balance)}: give jobs a smaller budget, run `noria wallet faucet`{contact}"
        )
    cores = [offer.quote.workers for offer in offers if offer.quote is not None]
    return PublicInUse(name, file.genesis_root, len(cores), sum(cores), balance, received)


async def _fill(access: LightAccess, wallet: Wallet, report: Report) -> tuple[Wei, str | None]:
    """Ask the faucet if the wallet cannot pay for a job. Return its payment, and the reason of a refusal."""
    if await access.balance(wallet.address) >= JOB_WEI:
        return Wei(0), None
    report("waiting", "asking the network's faucet")
    try:
        return (await request_funds(access, wallet.address)).wei, None
    except NoFaucet as error:
        return Wei(0), str(error)


async def public_status(network: GroupNetwork, report: Report) -> dict[str, Any]:
    """Return the saved public network's state, as far as a light client can prove it."""
    access = await open_public(network, partial(report, "warning"))
    try:
        head = await access.head()
        final = await access.finalised_number()
        problem = await finality_problem(access)
    finally:
        await access.close()
    file = await stored_file(network)
    return {
        "name": network.name,
        "network": str(locator_of(network)),
        "serial": file.serial,
        "contact": file.contact,
        "head_height": head.number,
        "final_height": final,
        "upgrades": [str(upgrade) for upgrade in file.upgrades if upgrade.seconds > head.timestamp],
        "problems": [problem] if problem else [],
    }
