"""``noria miner``: commands for a miner's key, registration, bond and earnings."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any, Concatenate, Final, ParamSpec, TypeVar

import typer

from noria.bindings.access import ChainAccessError
from noria.bindings.attestation_registry import read_enclave
from noria.bindings.market.calls import update_call, wake_call
from noria.bindings.market.views import read_floor_price, read_miner_terms
from noria.cli.mining import seat
from noria.cli.mining.account import DirOption, OwnRpcOption
from noria.cli.mining.enclave import notify_if_simulated
from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.keys import private_key_of
from noria.cli.shared.node_access import NodeOption, RpcOption, address_option, amount_option, rpc_url
from noria.cli.shared.output import warn
from noria.cli.shared.secrets import KeystoreOption, PasswordFileOption, read_password
from noria.client.providers.endpoint import Endpoint, RpcRefused
from noria.client.providers.rpc_access import RpcAccess
from noria.execution.accounts import Keystore
from noria.execution.contract import Consensus
from noria.node.storage.bls_keystore import read_keystore, write_keystore
from noria.operate.miner.ask_price import price_warning, read_market_prices
from noria.operate.miner.folder import (
    ACCOUNT,
    chosen_folder,
    known_folders,
    own_node,
    read_account,
    running_url,
    sole_folder,
)
from noria.operate.miner.hosting import leave_app
from noria.operate.miner.leaving import leave_registry, pay_out, send_command, why_bound
from noria.operate.miner.options import CAPACITY_MAX
from noria.operate.miner.registration import register_call, send_to_registry, unbond_call
from noria.operate.miner.resume import resume
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.formatting import count_of, short_amount
from noria.primitives.hexes import parse_data
from noria.primitives.keys import BlsSecretKey, PrivateKey
from noria.primitives.types import Address, Hash32

app = typer.Typer(help="Manage a miner's key, registration and bond.", no_args_is_help=True)
app.add_typer(seat.app, name="oracle")
app.command(epilog=examples("noria miner resume", "noria miner resume --config node.toml"))(resume)
app.command("leave-app", epilog=examples("noria miner leave-app notes"))(leave_app)
NO_METHOD: Final = -32601
"""The answer of `noria dev` to the RPC methods of a node with consensus."""
_P = ParamSpec("_P")
_T = TypeVar("_T")

FromOption = Annotated[str, typer.Option("--from", help="The miner's account.", metavar="ADDRESS")]


@app.command("key", epilog=examples("noria miner key miner.key.json --password-file password"))
def key(
    file: Annotated[Path, typer.Argument(help="Key file to create (EIP-2335).")],
    password_file: PasswordFileOption = None,
) -> None:
    """Create an encrypted BLS key file and print the public key."""
    made = BlsSecretKey.generate()
    write_keystore(file, made, read_password(password_file, "Password for the new key file", confirm=True))
    print("0x" + made.public_key.hex())


@app.command(
    "register",
    epilog=examples("noria miner register --from 0x… --miner-keystore miner.key.json --bond '4000 NOR'"),
)
def register(
    sender: FromOption,
    miner_keystore: Annotated[Path, typer.Option(help="The miner's BLS key file.")],
    bond: Annotated[
        str, typer.Option(help="Bond to deposit; at least the chain's minimum.", metavar="AMOUNT")
    ],
    miner_password_file: Annotated[
        Path | None, typer.Option(help="File with the BLS key's password. Prompts if omitted.")
    ] = None,
    peer_id: Annotated[
        str | None,
        typer.Option(help="Peer id of the miner's node.", show_default="the id of --node"),
    ] = None,
    capacity: Annotated[int, typer.Option(min=0, max=CAPACITY_MAX, help="Fuel offered per epoch.")] = 0,
    ask_price: Annotated[
        str | None,
        typer.Option(
            help="Price per fuel, such as '0.002 gwei'.",
            metavar="AMOUNT",
            show_default="the chain's floor price",
        ),
    ] = None,
    rpc: RpcOption = None,
    keystore: KeystoreOption = None,
    password_file: PasswordFileOption = None,
) -> None:
    """Register a miner and deposit its bond.

    Submits the miner's terms and its BLS key with a proof of possession.
    """
    bls = read_keystore(miner_keystore, read_password(miner_password_file, f"Password for {miner_keystore}"))
    rpc = rpc_url(rpc, is_own=peer_id is None, pays=True)
    node = Endpoint(rpc)
    root, own_peer = _identity(node)
    account = address_option(sender, "--from")
    if not (name := peer_id or own_peer):
        raise BadArgument(f"the node at {rpc} has no peer id: pass --peer-id")
    ask = _ask(rpc, read_floor_price) if ask_price is None else amount_option(ask_price, "--ask-price")
    data = register_call(root, account, bls, name, capacity, ask)
    _send(rpc, account, data, amount_option(bond, "--bond"), keystore, password_file)
    print(json.dumps(_status(node, account), indent=2))
    _compare_price(rpc, account)


@app.command(
    "update",
    epilog=examples("noria miner update --from 0x… --ask-price '0.002 gwei'"),
)
def update(
    sender: FromOption,
    ask_price: Annotated[str | None, typer.Option(help="New price per fuel.", metavar="AMOUNT")] = None,
    capacity: Annotated[
        int | None,
        typer.Option(min=0, max=CAPACITY_MAX, help="Fuel offered per epoch."),
    ] = None,
    peer_id: Annotated[str | None, typer.Option(help="Peer id of the miner's node.")] = None,
    rpc: RpcOption = None,
    keystore: KeystoreOption = None,
    password_file: PasswordFileOption = None,
) -> None:
    """Change a miner's price, capacity or peer id.

    Omitted values stay unchanged. The registry accepts one change per epoch.
    """
    if ask_price is None and capacity is None and peer_id is None:
        raise BadArgument("nothing to update: pass --ask-price, --capacity or --peer-id")
    rpc = rpc_url(rpc, pays=True)
    node = Endpoint(rpc)
    account = address_option(sender, "--from")
    terms = _ask(rpc, read_miner_terms, account)
    if terms is None:
        raise OperationError(f"{sender} is not registered as a miner: run `noria miner register`")
    data = update_call(
        terms.peer if peer_id is None else peer_id,
        terms.capacity if capacity is None else capacity,
        terms.ask_price if ask_price is None else amount_option(ask_price, "--ask-price"),
    )
    _send(rpc, account, data, 0, keystore, password_file)
    print(json.dumps(_status(node, account), indent=2))
    _compare_price(rpc, account)


@app.command(
    "unbond",
    epilog=examples("noria miner unbond --from 0x… --all", "noria miner unbond --from 0x… --amount '10 NOR'"),
)
def unbond(
    sender: FromOption,
    amount: Annotated[str | None, typer.Option(help="Amount to unbond.", metavar="AMOUNT")] = None,
    everything: Annotated[bool, typer.Option("--all", help="Unbond everything and stop mining.")] = False,
    rpc: RpcOption = None,
    keystore: KeystoreOption = None,
    password_file: PasswordFileOption = None,
) -> None:
    """Start unbonding some or all of a miner's bond.

    The amount can still be slashed during the unbonding period. Afterwards, use `noria miner withdraw`.
    """
    if (amount is None) != everything:
        raise BadArgument("pass exactly one of --amount AMOUNT and --all")
    rpc = rpc_url(rpc, pays=True)
    node = Endpoint(rpc)
    account = address_option(sender, "--from")
    found = _status(node, account)
    if found is None:
        raise OperationError(f"{sender} is not registered as a miner: it has no bond to withdraw")
    wei = int(found["bondWei"]) if amount is None else amount_option(amount, "--amount")
    _send(rpc, account, unbond_call(wei), 0, keystore, password_file)
    print(json.dumps(_status(node, account), indent=2), flush=True)
    # The command has already succeeded, so this advice must not fail it.
    with suppress(ChainAccessError):
        typer.echo(_ask(rpc, why_bound, account), err=True)


@app.command("withdraw", epilog=examples("noria miner withdraw --from 0x…"))
def withdraw(
    sender: FromOption,
    rpc: RpcOption = None,
    keystore: KeystoreOption = None,
    password_file: PasswordFileOption = None,
) -> None:
    """Withdraw funds whose unbonding period has ended."""
    rpc = rpc_url(rpc, pays=True)
    account = address_option(sender, "--from")
    try:
        print(_ask(rpc, pay_out, _unlock(account, keystore, password_file)))
    except ChainAccessError as error:
        if "still bound" not in str(error):
            raise
        raise OperationError(f"the bond is still bound: {_ask(rpc, why_bound, account)}") from None


@app.command("wake", epilog=examples("noria miner wake --from 0x…"))
def wake(
    sender: FromOption,
    rpc: RpcOption = None,
    keystore: KeystoreOption = None,
    password_file: PasswordFileOption = None,
) -> None:
    """Reactivate an inactive miner. A node with the miner's account key does this by itself."""
    rpc = rpc_url(rpc, pays=True)
    account = address_option(sender, "--from")
    _send(rpc, account, wake_call(), 0, keystore, password_file)
    print(f"{sender} is active")


@app.command(
    "status",
    epilog=examples(
        "noria miner status 0x…",
        "noria miner status --dir ./my-miner",
        "noria miner status --node http://127.0.0.1:8545",
    ),
)
def status(
    address: Annotated[
        str | None,
        typer.Argument(help="Miner address. Defaults to the node's own miner."),
    ] = None,
    rpc: RpcOption = None,
    folder: DirOption = None,
) -> None:
    """Show a miner's registration.

    If the node runs this miner, the output also includes its activity.
    """
    rpc = running_url(folder) if folder and rpc is None else rpc_url(rpc, is_own=address is None)
    node = Endpoint(rpc)
    at = node.call("noria_status")
    own = at.get("miner")
    if address is None and own is None:
        raise BadArgument("this node runs no miner: pass the miner's address")
    account = address_option(address or own["address"], "ADDRESS")
    found = _status(node, account)
    _notify(node)
    if registered := _ask(rpc, _registered_enclave, account):
        found = (found or {"address": f"0x{account.hex()}", "bondWei": "0"}) | {"enclave": registered}
    if found is None:
        raise OperationError(f"0x{account.hex()} is not registered as a miner: run `noria miner register`")
    if own is not None and bytes.fromhex(own["address"][2:]) == account:
        found["node"] = own | {
            name: at[name] for name in ("enclave", "jury", "hosting", "paused") if at.get(name)
        }
    print(json.dumps(found, indent=2))
    _compare_price(rpc, account)


@app.command(
    "earnings", epilog=examples("noria miner earnings", "noria miner earnings --dir ./my-miner --json")
)
def earnings(
    folder: DirOption = None,
    rpc: OwnRpcOption = None,
    jobs: Annotated[int, typer.Option(min=0, max=1000, help="Number of recent jobs to list.")] = 20,
    json_output: JsonOption = False,
) -> None:
    """Show a miner's total earnings and its recent jobs."""
    url = rpc or running_url(chosen_folder(folder))
    node = Endpoint(url)
    found = node.call("noria_earnings", jobs)
    if found is None:
        raise OperationError(f"the node at {url} runs no jobs: start it with --miner-account-keystore")
    _notify(node)
    if json_output:
        print(json.dumps(found, indent=2))
        return
    miner = Address(parse_data(node.call("noria_market")["miner"]))
    _print_earnings(found, has_bond=_ask(url, read_miner_terms, miner) is not None)


@app.command("exit", epilog=examples("noria miner exit", "noria miner exit --dir ./my-miner"))
def leave(
    folder: DirOption = None,
    node: NodeOption = None,
    json_output: JsonOption = False,
) -> None:
    """Stop mining and withdraw the whole bond. Retire the miner's enclave and its seat in the oracle.

    The first run starts unbonding and prints when the period ends. Run the command again then to withdraw the
    bond. Until it is withdrawn, the bond can be slashed.

    The miner gets no new work and produces no more blocks. Keep it running until its earnings are paid.
    """
    folder = sole_folder(folder)
    answer = asyncio.run(leave_registry(node or own_node(folder), read_account(folder)))
    if json_output:
        print(json.dumps(answer))
        return
    print(answer["text"], flush=True)
    if answer.get("paid_out"):
        sending = send_command(folder, answer["address"])
        typer.echo(f"before you delete {folder}, move the money: {sending}", err=True)


# ---------------------------------------------------------------- helpers


def _notify(node: Endpoint) -> None:
    notify_if_simulated(bool(node.call("noria_parameters").get("simulatedEnclaves")))


def _ask(
    rpc: str,
    action: Callable[Concatenate[RpcAccess, _P], Awaitable[_T]],
    *values: _P.args,
    **named: _P.kwargs,
) -> _T:
    """Connect to a node for one action."""

    async def run() -> _T:
        async with RpcAccess(rpc) as access:
            return await action(access, *values, **named)

    return asyncio.run(run())


async def _registered_enclave(access: RpcAccess, miner: Address) -> dict[str, Any] | None:
    entry = await read_enclave(access, miner)
    if entry is None:
        return None
    return {
        "signer": f"0x{entry.signer.hex()}",
        "code": f"0x{entry.code.hex()}",
        "platform": f"0x{entry.platform.hex()}",
        "askPriceWei": str(entry.ask_price),
        "until": entry.until,
    }


def _print_earnings(found: dict[str, Any], *, has_bond: bool) -> None:
    def nor(row: dict[str, Any], name: str) -> str:
        return short_amount(int(row[name]))

    totals = found["totals"]
    if found["jobs"]:
        print(
            f"{'job':>7} {'assignment':>10}  {'state':<8} {'units':>9} {'fuel':>18} {'earned':>16} "
            f"{'paid':>16}"
        )
    for row in found["jobs"]:
        print(
            f"{row['job']:>7} {row['k']:>10}  {row['state']:<8} {row['receipts']:>9,} {row['fuel']:>18,} "
            f"{nor(row, 'earnedWei'):>16} {nor(row, 'paidWei'):>16}"
        )
    credit = f"; {totals['creditedWeight']:,} fuel credited for the block lottery" if has_bond else ""
    print(
        f"{count_of(totals['jobs'], 'job')}, {totals['fuel']:,} fuel: {nor(totals, 'earnedWei')} earned, "
        f"{nor(totals, 'paidWei')} paid, {nor(totals, 'gasWei')} spent on gas{credit}"
    )
    if int(totals.get("hostingWei", 0)):
        print(f"hosting: {nor(totals, 'hostingWei')} collected, after the protocol fee and before gas")


def _compare_price(rpc: str, miner: Address) -> None:
    """Warn on standard error if a miner's price is too high to get work."""
    # The command has already succeeded, so this advisory check must not fail it.
    with suppress(ChainAccessError):
        terms = _ask(rpc, read_miner_terms, miner)
        if terms and (text := price_warning(terms.ask_price, _ask(rpc, read_market_prices, miner))):
            warn(text)


def _status(node: Endpoint, account: Address) -> dict[str, Any] | None:
    try:
        found = node.call("noria_miner", "0x" + account.hex())
    except RpcRefused as error:
        if error.code != NO_METHOD:
            raise
        terms = _ask(node.url, read_miner_terms, account)
        found = terms and {"address": f"0x{account.hex()}", "bondWei": str(terms.bond)}
    return found if isinstance(found, dict) else None


def _identity(node: Endpoint) -> tuple[Hash32, str]:
    """Return the genesis root for a proof of possession, and the node's peer id if it has one."""
    try:
        status = node.call("noria_status")
    except RpcRefused as error:
        if error.code != NO_METHOD:
            raise
        call = {"to": f"0x{Consensus.address.hex()}", "data": f"0x{Consensus.encode('genesis_root').hex()}"}
        return _hash(node.call("eth_call", call, "pending")), ""
    return _hash(status.get("genesisRoot")), str(status.get("peerId", ""))


def _send(
    rpc: str, account: Address, data: bytes, wei: int, keystore: Path | None, password_file: Path | None
) -> None:
    _ask(rpc, send_to_registry, _unlock(account, keystore, password_file), data, wei)


def _unlock(account: Address, keystore: Path | None, password_file: Path | None) -> PrivateKey:
    secret = private_key_of(account, None, keystore, password_file) or _folder_secret(account)
    if secret is None:
        raise OperationError(
            f"0x{account.hex()} is not in the keystore: run `noria account import`, or pass --keystore FOLDER"
        )
    return PrivateKey(secret)


def _folder_secret(account: Address) -> bytes | None:
    """Return an account's key from the folder of one of this machine's miners."""
    for folder in known_folders():
        if [stored.address for stored in Keystore(folder / ACCOUNT).list()[:1]] == [account]:
            return read_account(folder).secret
    return None


def _hash(value: object) -> Hash32:
    found = parse_data(str(value))
    if len(found) != 32:
        raise OperationError(f"the node's genesis root {value!r:.80} is not a 32-byte hash")
    return Hash32(found)
