"""The steps of ``start``, ``take``, ``follow`` and ``retire``. Import it lazily."""

from __future__ import annotations

import re
import time
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from typing import Final

from noria.bindings.unblocking_sender import parent_sender
from noria.childchain.client.forcing import USUAL_ROOM
from noria.childchain.client.names import (
    KnownChild,
    child_folder,
    find_child,
    known_children,
    lookup_child,
    remember_child,
)
from noria.childchain.follower.service import Follower
from noria.childchain.hub.limits import RATE_MAX, RATE_MIN, Limits
from noria.childchain.hub.prices import bond_to_take, challenge_deposit, force_fee
from noria.childchain.hub.views import (
    has_applications,
    has_safeguards,
    read_child,
    read_count,
    read_limits,
    read_owed,
    read_parameters,
)
from noria.childchain.node.service import ChildConfig, open_child
from noria.childchain.operator.creation import create_child, created_child, creation_result
from noria.childchain.operator.policy import Policy
from noria.childchain.operator.succession import recover_bond, take_over
from noria.childchain.replica.chain import Replica
from noria.cli.child.node_options import Serving, Terms
from noria.cli.shared.node_access import amount_option, connected
from noria.client.providers.node_url import InvalidUrl
from noria.client.providers.rpc_access import RpcAccess
from noria.client.wallet import NoFaucet, faucet
from noria.execution.chain import TRANSACTION_GAS_CAP
from noria.operate.servers.child_relayer import dismiss
from noria.operate.servers.child_server import WaitPrinter, flush, folder_of, print_line, serve, state_of
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.errors import BadArgument, OperationError, bad_argument
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR, Address, Wei
from noria.rpc.http.server import check_address

FAUCET_SPARE_WEI: Final = 100 * NOR
"""What the faucet adds for gas and first deposits."""
CHILDREN_SEARCHED: Final = 1_000
RETIRE_FLUSH_SECONDS: Final = 600.0


async def start(
    reference: str,
    parent: str | None,
    key: PrivateKey,
    data_dir: Path | None,
    terms: Terms,
    serving: Serving,
    *,
    rate: int | None,
    is_new: bool,
) -> None:
    """Create a child unless it exists, and operate it."""
    relayer_money = _relayer_money(terms)
    async with connected(parent, pays=True, child=reference) as access:
        child = lookup_child(access.genesis_root, reference)
        record = child_folder(access.genesis_root, 0).with_name("creations") / f"{reference}.json"
        if child is None or (record.exists() and await read_child(access, child.number) is None):
            parameters = await read_parameters(access)
            new_rate = await _rate(access, rate)
            await _policy(access, terms, Limits.of(parameters, new_rate))  # Fail before the bond is paid.
            bond = _bond(terms, parameters.bond_min_wei)
            if not record.exists():
                check_address(serving.host, serving.port or 0)
                _check_empty(data_dir)
                if not is_new:
                    await _check_nothing_to_resume(access, key.address, record.parent)
                await _provide(access, key.address, bond, "the bond")
            epoch = access.facts.number("epoch_slots") * access.facts.number("slot_seconds")
            if not (portal := await has_applications(access)):
                print_line(
                    "warning: the child never gets Portal, because this chain has not activated the fork "
                    "`applications`; if you need it, upgrade the network and then start another child"
                )
            number = await create_child(
                access, key, bond, record, WaitPrinter(), epoch_seconds=epoch, rate=new_rate, portal=portal
            )
            remember_child(child := KnownChild(access.genesis_root, number, reference))
        state = await state_of(access, child)
        if state.operator is None:
            raise OperationError(
                f"{child.label} has no operator: become it with `noria child take {child.reference}`, or "
                f"recover a former bond with `noria child retire {child.reference}`"
            )
        if state.operator != key.address:
            raise OperationError(
                f"{checksum_address(state.operator)} operates {child.label}, and this account is "
                f"{checksum_address(key.address)}: use the operator's key, or `noria child follow`"
            )
        if terms.bond is not None and amount_option(terms.bond, "--bond") != state.bond:
            print_line(f"warning: the bond stays {exact_amount(state.bond)}; --bond applies to a new child")
        limits = await read_limits(access, child.number)
        if rate not in (None, limits.rate):
            print_line(
                f"warning: the rate stays {limits.rate:,} gas per second; --rate applies to a new child"
            )
        policy = await _policy(access, terms, limits)
        await serve(access, child, _operator_config(child, data_dir, key, policy), serving, relayer_money)


async def take(
    reference: str, parent: str | None, key: PrivateKey, data_dir: Path | None, terms: Terms, serving: Serving
) -> None:
    """Become a child's operator, and operate it."""
    relayer_money = _relayer_money(terms)
    async with connected(parent, pays=True, child=reference) as access:
        child = find_child(access.genesis_root, reference)
        policy = await _policy(access, terms, await read_limits(access, child.number))
        config = _operator_config(child, data_dir, key, policy)
        if (state := await state_of(access, child)).operator != key.address:
            check_address(serving.host, serving.port or 0)
            bond = _bond(terms, bond_to_take(await read_parameters(access), state.locked))
            returning = state.bond if state.bond_owner == key.address else 0
            returning += await read_owed(access, key.address)
            await _provide(access, key.address, max(bond - returning, 0), "the bond")
            sender = parent_sender(access, key)
            async with await Replica.open(access, child.number, config.folder) as replica:
                follower = Follower(replica, sender, report=print_line, clock=time.time)
                try:
                    await take_over(follower, sender, bond, WaitPrinter())
                finally:
                    await follower.close()
        await serve(access, child, config, serving, relayer_money)


async def follow(
    reference: str,
    parent: str | None,
    key: PrivateKey | None,
    data_dir: Path | None,
    operator: str | None,
    serving: Serving,
) -> None:
    """Follow a child. With a key, challenge false blocks and prove true ones."""
    with bad_argument(InvalidUrl, prefix="--operator "):
        upstream = None if operator is None else RpcAccess(operator)
    async with connected(parent, pays=key is not None, child=reference) as access, AsyncExitStack() as stack:
        if upstream is not None:
            stack.push_async_callback(upstream.close)
        child = find_child(access.genesis_root, reference)
        await state_of(access, child)
        if key is not None:
            deposit = challenge_deposit((await access.head()).base_fee)
            await _provide(access, key.address, deposit, "a challenge")
        folder = folder_of(child, data_dir, "follower")
        config = ChildConfig(child=child.number, folder=folder, key=key, upstream=upstream)
        await serve(access, child, config, serving)


async def retire(reference: str, parent: str | None, key: PrivateKey, data_dir: Path | None) -> None:
    """Commit the last blocks, resign, and collect the bond."""
    async with connected(parent, pays=True, child=reference) as access:
        child = find_child(access.genesis_root, reference)
        account = checksum_address(key.address)
        state = await state_of(access, child)
        if state.bond_owner != key.address and not await read_owed(access, key.address):
            if await dismiss(access, child, key, folder_of(child, data_dir, "operator")):
                return
            raise OperationError(
                f"{account} has no bond on {child.label}: it was returned or slashed, or another key has it"
            )
        policy = await _policy(access, Terms(), await read_limits(access, child.number))
        config = _operator_config(child, data_dir, key, policy)
        async with open_child(access, config, print_line) as node:
            assert node.sender is not None
            assert node.operator is not None
            if not await flush(node, RETIRE_FLUSH_SECONDS):
                reason = (
                    node.problem or node.operator.committer.problem or f"{account} may lack money for gas"
                )
                raise OperationError(f"the last blocks are not committed, so repeat this command: {reason}")
            await recover_bond(node.follower, node.sender, WaitPrinter())
            left = node.chain.engine.account(node.replica.safe.hash, key.address).balance
        await dismiss(access, child, key, config.folder)
        print(f"Retired from {child.label}: {account} has {exact_amount(await access.balance(key.address))}")
        if left:
            print(remainder(left, (await access.head()).base_fee, child.reference))


def remainder(wei: int, base_fee: int, reference: str) -> str:
    """Describe a balance on the child. Advise ``leave`` only if that would withdraw it."""
    if wei <= force_fee(USUAL_ROOM, base_fee):
        return f"{exact_amount(wei)} stays on the child, less than a withdrawal costs"
    return f"{exact_amount(wei)} remain on the child: run `noria child leave {reference}`"


def _operator_config(
    child: KnownChild, data_dir: Path | None, key: PrivateKey, policy: Policy
) -> ChildConfig:
    return ChildConfig(
        child=child.number, folder=folder_of(child, data_dir, "operator"), key=key, policy=policy
    )


async def _policy(access: RpcAccess, terms: Terms, limits: Limits) -> Policy:
    price = None if terms.price is None else amount_option(terms.price, "--price")
    force_seconds = (await read_parameters(access)).force_seconds
    policy = Policy.of(force_seconds, terms.commit_seconds, price, lag_seconds=limits.lag_seconds)
    if (text := terms.confirmations) is None:
        return policy
    if not re.fullmatch("final|[0-9]{1,4}", text):
        raise BadArgument(f"--confirmations: {text!r} is not a number of blocks: choose 0 to 9999, or final")
    return replace(policy, confirmations=None if text == "final" else int(text))


async def _rate(access: RpcAccess, rate: int | None) -> int | None:
    """Return the rate of a new child, or None if the hub cannot take one."""
    if rate is not None and not RATE_MIN <= rate <= RATE_MAX:
        raise BadArgument(f"--rate: {rate} is out of bounds: choose {RATE_MIN} to {RATE_MAX}")
    if await has_safeguards(access):
        return rate or RATE_MIN
    if rate is not None:
        raise BadArgument("--rate: this main chain does not have the fork safeguards yet: omit the option")
    return None


def _relayer_money(terms: Terms) -> int | None:
    return amount_option(terms.relayer_money, "--message-relayer-money") if terms.relayer else None


def _bond(terms: Terms, least: int) -> int:
    bond = least if terms.bond is None else amount_option(terms.bond, "--bond")
    if bond < least:
        raise BadArgument(f"--bond: {exact_amount(bond)} is too little; the hub needs {exact_amount(least)}")
    return bond


def _check_empty(data_dir: Path | None) -> None:
    """Find an unusable folder before the bond is paid."""
    if data_dir is not None:
        data_dir.expanduser().mkdir(parents=True, exist_ok=True)
        if (data_dir.expanduser() / "chain").exists():
            raise BadArgument(
                f"--data-dir: {data_dir} holds a child's chain: start that child by its number, or give the "
                "new one an empty folder"
            )


async def _check_nothing_to_resume(access: RpcAccess, account: Address, records: Path) -> None:
    """Names are local. On a replacement machine, the old name would silently cost a second bond."""
    count = await read_count(access)
    known: set[int | None] = {child.number for child in known_children(access.genesis_root)}
    for record in sorted(records.glob("*.json")):
        if (result := await creation_result(access, record)) is not None:
            known.add(created_child(result))
    for number in range(count, max(count - CHILDREN_SEARCHED, 0), -1):
        if number not in known and (state := await read_child(access, number)) and state.operator == account:
            raise OperationError(
                f"this account already operates child {number}, which has no name on this machine: continue "
                f"it with `noria child start {number}`, or add --new to pay the bond for another child"
            )


async def _provide(access: RpcAccess, account: Address, amount: int, purpose: str) -> None:
    """Make sure that the account has `amount` and gas for two proofs, from the faucet if there is one."""
    gas = 2 * TRANSACTION_GAS_CAP * (2 * (await access.head()).base_fee + await access.tip())
    if (balance := await access.balance(account)) >= amount + gas:
        return
    missing = Wei(amount + max(gas, FAUCET_SPARE_WEI) - balance)
    print_line(f"asking the network's faucet for {exact_amount(missing)}: the account cannot pay {purpose}")
    try:
        await faucet(access, account, missing)
    except NoFaucet:
        raise OperationError(
            f"{checksum_address(account)} has {exact_amount(balance)}, but needs {exact_amount(amount)} "
            f"for {purpose} and {exact_amount(gas)} for gas, and no faucet has that much: send money to it"
        ) from None
