"""``noria miner``: commands for a miner's key, registration, bond and earnings."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from noria.bindings.market.calls import update_call, wake_call
from noria.bindings.market.views import read_floor_price, read_miner_terms
from noria.cli.mining import batch, end_job, prune, seat, signing, status, ticket
from noria.cli.mining.account import UNSETTLED, MinerChoice, MinerSigner
from noria.cli.network.output import note, printer
from noria.cli.shared.command import JsonOption, command
from noria.cli.shared.confirmation import YesOption, announce_step
from noria.cli.shared.node_access import amount_option
from noria.cli.shared.output import CliOutput, json_text
from noria.cli.shared.quantities import parse_fuel
from noria.cli.shared.secrets import PasswordFileOption, read_password
from noria.node.storage.bls_keystore import read_keystore, write_keystore
from noria.operate.miner.options import CAPACITY_MAX
from noria.operate.miner.registry.bonding import raise_bond, usual_capacity
from noria.operate.miner.registry.client import (
    has_registered_miner,
    read_earnings,
    read_identity,
    read_registration,
    warn_of_price,
)
from noria.operate.miner.registry.leaving import (
    RegistryExit,
    describe_payout,
    describe_wait,
    leave_registry,
    pay_out,
    send_command,
    start_unbonding,
)
from noria.operate.miner.registry.registration import (
    NotRegistered,
    register_call,
    send_to_registry,
    standing_of,
)
from noria.operate.miner.registry.resume import end_pause, restore_terms
from noria.operate.miner.registry.voters import describe_voting
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.errors import BadArgument
from noria.primitives.formatting import count_of, short_amount
from noria.primitives.hexes import format_data
from noria.primitives.keys import BlsSecretKey

app = typer.Typer(help="Manage a miner's key, registration and bond.", no_args_is_help=True)
app.add_typer(seat.app, name="oracle")
app.add_typer(status.app)
app.add_typer(end_job.app)
app.add_typer(prune.app)
app.add_typer(ticket.app)
app.add_typer(batch.app)
app.add_typer(signing.app)

_CAPACITY_HELP: Final = "Fuel offered per epoch, such as 2e11."


@command(app, examples=["noria miner resume", "noria miner resume --config node.toml"], interrupted=UNSETTLED)
async def resume(
    choice: MinerChoice,
    top_up: Annotated[
        bool, typer.Option(help="Refill the bond from the miner's account, to 2 % above the minimum.")
    ] = True,
    json_output: JsonOption = False,
) -> CliOutput:
    """Let a paused miner take work again.

    A miner pauses after a conviction, or if two runs of one unit differ. Test the machine's memory first:
    each further invalid result can cost bond.
    """
    miner = choice.miner()
    added = 0
    if top_up:
        async with choice.paying(miner) as (access, account):
            added = await restore_terms(access, account, miner, printer(json_output))
    else:
        miner.account()  # A wrong folder must not pass for a miner that was not paused.
    was_paused = end_pause(miner.node.path)
    text = "this miner is no longer paused" if was_paused else "this miner was not paused"
    return CliOutput(text, {"was_paused": was_paused, "added_wei": str(added)})


@command(app, "leave-app", examples=["noria miner leave-app notes"], interrupted=UNSETTLED)
async def leave_app(
    name: Annotated[str, typer.Argument(help="The application, as `noria miner status` lists it.")],
    choice: MinerChoice,
    yes: YesOption = False,
) -> CliOutput:
    """Stop hosting one application, for ever.

    The other hosts replace this one. The node deletes its copy once the successor has joined, or after seven
    days.
    """
    from noria.operate.miner.hosting import stop_hosting

    await announce_step(f"this miner stops hosting {name} for ever, and later deletes its copy", yes)
    async with choice.paying() as (access, account):
        await stop_hosting(access, account, name)
    return CliOutput(
        f"this miner no longer hosts {name}, and will not be drawn for it again",
        {"name": name, "miner": checksum_address(account.address)},
    )


@command(app, "key", examples=["noria miner key miner.key.json --password-file password"])
def key(
    file: Annotated[Path, typer.Argument(help="Key file to create (EIP-2335).")],
    password_file: PasswordFileOption = None,
) -> CliOutput:
    """Create an encrypted BLS key file and print the public key."""
    made = BlsSecretKey.generate()
    write_keystore(
        file, made, asyncio.run(read_password(password_file, "Password for the new key file", confirm=True))
    )
    return CliOutput(format_data(made.public_key), {"public_key": made.public_key, "file": str(file)})


@command(
    app,
    "register",
    examples=["noria miner register --from 0x… --miner-keystore miner.key.json --bond '4000 NOR'"],
    interrupted=UNSETTLED,
)
async def register(
    *,
    miner_keystore: Annotated[
        Path | None, typer.Option(help="The miner's BLS key file.", show_default="the folder's")
    ] = None,
    bond: Annotated[
        str, typer.Option(help="Bond to deposit; at least the chain's minimum.", metavar="AMOUNT")
    ],
    miner_password_file: Annotated[
        Path | None, typer.Option(help="File with the BLS key's password. Prompts if omitted.")
    ] = None,
    peer_id: Annotated[
        str | None,
        typer.Option(help="Peer id of the miner's node.", show_default="the folder's, else that of --node"),
    ] = None,
    capacity: Annotated[
        str | None,
        typer.Option(
            help=_CAPACITY_HELP, metavar="FUEL", show_default="0 with --from, else what the bond covers"
        ),
    ] = None,
    ask_price: Annotated[
        str | None,
        typer.Option(
            help="Price per fuel, such as '0.002 gwei'.",
            metavar="AMOUNT",
            show_default="the chain's floor price",
        ),
    ] = None,
    signer: MinerSigner,
    json_output: JsonOption = False,
) -> None:
    """Register a miner and deposit its bond.

    Submits the miner's terms and its BLS key with a proof of possession.
    """
    wei = amount_option(bond, "--bond")
    fuel = None if capacity is None else _parse_capacity(capacity)
    miner = signer.miner()
    if miner_keystore is not None:
        password = await read_password(miner_password_file, f"Password for {miner_keystore}")
        bls = read_keystore(miner_keystore, password)
    elif miner is not None and miner.address is not None:
        bls = miner.signing_key()
    else:
        raise BadArgument("the miner's BLS key is unknown: pass its folder with --dir, or --miner-keystore")
    async with signer.paying(is_own=peer_id is None) as (access, account):
        root, node_peer = await read_identity(access)
        # A stopped miner asks another's node, whose peer id it must not register.
        if not (peer := peer_id or (node_peer if miner is None else miner.peer_id())):
            raise BadArgument(f"the node at {access.url} has no peer id: pass --peer-id")
        if fuel is None:
            fuel = 0 if signer.sender else await usual_capacity(access, miner, wei)
        ask = await read_floor_price(access) if ask_price is None else amount_option(ask_price, "--ask-price")
        data = register_call(root, account.address, bls, peer, fuel, ask)
        await send_to_registry(access, account, data, wei, report=printer())
        _print_json(await read_registration(access, account.address))
        await warn_of_price(access, account.address, printer())


@command(
    app, "bond", examples=["noria miner bond --total '60000 NOR'", "noria miner bond"], interrupted=UNSETTLED
)
async def deposit(
    *,
    total: Annotated[
        str | None,
        typer.Option(
            help="The whole bond afterwards.", metavar="AMOUNT", show_default="the minimum plus 2 %"
        ),
    ] = None,
    signer: MinerSigner,
    yes: YesOption = False,
    json_output: JsonOption = False,
) -> CliOutput:
    """Raise a miner's bond, or bond again after leaving or a slash.

    The miner's account pays only what is missing to the total, so it is safe to repeat the command.
    """
    wei = None if total is None else amount_option(total, "--total")
    miner = signer.miner()
    async with signer.paying() as (access, account):
        added = await raise_bond(access, account, miner, wei, partial(announce_step, yes=yes), printer())
        standing = await standing_of(access, account.address)
    return CliOutput(
        f"added {exact_amount(added) if added else 'nothing'} to the bond; {standing.line}",
        {
            "address": checksum_address(account.address),
            "added_wei": str(added),
            "bond_wei": str(standing.bond),
        },
    )


@command(app, "update", examples=["noria miner update --ask-price '0.002 gwei'"], interrupted=UNSETTLED)
async def update(
    *,
    ask_price: Annotated[str | None, typer.Option(help="New price per fuel.", metavar="AMOUNT")] = None,
    capacity: Annotated[str | None, typer.Option(help=_CAPACITY_HELP, metavar="FUEL")] = None,
    peer_id: Annotated[str | None, typer.Option(help="Peer id of the miner's node.")] = None,
    signer: MinerSigner,
    json_output: JsonOption = False,
) -> None:
    """Change a miner's price, capacity or peer id.

    Omitted values stay unchanged. The registry accepts one change per epoch.
    """
    if ask_price is None and capacity is None and peer_id is None:
        raise BadArgument("nothing to update: pass --ask-price, --capacity or --peer-id")
    fuel = None if capacity is None else _parse_capacity(capacity)
    async with signer.paying() as (access, account):
        terms = await read_miner_terms(access, account.address)
        if terms is None:
            raise NotRegistered(await standing_of(access, account.address))
        data = update_call(
            terms.peer if peer_id is None else peer_id,
            terms.capacity if fuel is None else fuel,
            terms.ask_price if ask_price is None else amount_option(ask_price, "--ask-price"),
        )
        await send_to_registry(access, account, data, report=printer())
        _print_json(await read_registration(access, account.address))
        await warn_of_price(access, account.address, printer())


@command(app, "unbond", examples=["noria miner unbond --amount '10 NOR'"], interrupted=UNSETTLED)
async def unbond(
    *,
    amount: Annotated[str | None, typer.Option(help="Amount to unbond.", metavar="AMOUNT")] = None,
    everything: Annotated[bool, typer.Option("--all", help="Unbond everything and stop mining.")] = False,
    yes: YesOption = False,
    signer: MinerSigner,
    json_output: JsonOption = False,
) -> None:
    """Start unbonding some or all of a miner's bond. This cannot be cancelled.

    The amount can still be slashed during the unbonding period. Afterwards, use `noria miner withdraw`.
    """
    if (amount is None) != everything:
        raise BadArgument("pass exactly one of --amount AMOUNT and --all")
    wei = None if amount is None else amount_option(amount, "--amount")
    async with signer.paying() as (access, account):
        standing = await start_unbonding(access, account, wei, partial(announce_step, yes=yes), printer())
        _print_json(await read_registration(access, account.address))
        if not standing.bond:
            note(await describe_voting(access, standing))
    note(describe_wait(standing))


@command(app, "withdraw", examples=["noria miner withdraw"], interrupted=UNSETTLED)
async def withdraw(signer: MinerSigner) -> CliOutput:
    """Withdraw funds whose unbonding period has ended."""
    async with signer.paying() as (access, account):
        paid = await pay_out(access, account, printer())
    address = checksum_address(account.address)
    return CliOutput(describe_payout(paid, account.address), {"address": address, "paid_wei": str(paid)})


@command(app, "wake", examples=["noria miner wake", "noria miner wake --from 0x…"], interrupted=UNSETTLED)
async def wake(signer: MinerSigner) -> CliOutput:
    """Reactivate an inactive miner. A node with the miner's account key does this by itself."""
    async with signer.paying() as (access, account):
        await send_to_registry(access, account, wake_call(), report=printer())
        standing = await standing_of(access, account.address)
    address = checksum_address(account.address)
    is_active = bool(standing.bond) and standing.epoch >= standing.jailed_until_epoch
    text = f"{address} is active" if is_active else standing.line
    return CliOutput(text, {"address": address, "active": is_active})


@command(app, "earnings", examples=["noria miner earnings", "noria miner earnings --dir ./my-miner --json"])
def earnings(
    choice: MinerChoice,
    jobs: Annotated[int, typer.Option(min=0, max=1000, help="Number of recent jobs to list.")] = 20,
    json_output: JsonOption = False,
) -> CliOutput:
    """Show a miner's total earnings and its recent jobs."""
    url = choice.own_url()
    found = read_earnings(url, jobs, printer())
    text = "" if json_output else describe_earnings(found, has_bond=has_registered_miner(url))
    return CliOutput(text, found, indent=2)


@command(
    app, "exit", examples=["noria miner exit", "noria miner exit --dir ./my-miner"], interrupted=UNSETTLED
)
async def leave(signer: MinerSigner, yes: YesOption = False, json_output: JsonOption = False) -> None:
    """Stop mining and withdraw the whole bond. Retire the miner's enclave and its seat in the oracle.

    The first run starts unbonding, which cannot be cancelled, and prints when the period ends. Run it again
    then to withdraw the bond. Until it is withdrawn, the bond can be slashed.

    The miner gets no new work and produces no more blocks. Keep it running until its earnings are paid,
    and until this command says that finality no longer needs its votes.
    """
    miner = signer.miner()
    async with signer.paying() as (access, account):
        left = await leave_registry(access, account, printer(), partial(announce_step, yes=yes))
        if left.standing is not None and not left.is_paid_out:
            note(await describe_voting(access, left.standing))
    address = checksum_address(account.address)
    CliOutput(left.text, {"address": address, **_exit_fields(left), "text": left.text}).print(
        as_json=json_output
    )
    if left.is_paid_out and not json_output and miner is not None and miner.settings is None:
        note(f"before you delete {miner.path}, move the money: {send_command(miner.path, address)}")


def _exit_fields(left: RegistryExit) -> dict[str, object]:
    if (standing := left.standing) is None:
        return {"retired": True}
    seconds = max(0, standing.free_epoch - standing.epoch) * standing.epoch_seconds
    return {
        "unbonding_wei": str(standing.unbonding),
        "free_epoch": standing.free_epoch,
        "paid_out": left.is_paid_out,
        **({} if left.is_paid_out else {"seconds": seconds}),
    }


def _print_json(registration: dict[str, Any] | None) -> None:
    """Print a registration, which is JSON with and without ``--json``."""
    print(json_text(registration, indent=2), flush=True)


def describe_earnings(found: dict[str, Any], *, has_bond: bool) -> str:
    """Return a miner's recent jobs and totals, from the answer of ``noria_earnings``."""

    def nor(row: dict[str, Any], name: str) -> str:
        return short_amount(int(row[name]))

    lines = []
    totals = found["totals"]
    if found["jobs"]:
        lines.append(
            f"{'job':>7} {'assignment':>10}  {'state':<8} {'units':>9} {'fuel':>18} {'earned':>16} "
            f"{'paid':>16}"
        )
    for row in found["jobs"]:
        lines.append(
            f"{row['job']:>7} {row['k']:>10}  {row['state']:<8} {row['receipts']:>9,} {row['fuel']:>18,} "
            f"{nor(row, 'earnedWei'):>16} {nor(row, 'paidWei'):>16}"
        )
    credit = f"; {totals['creditedWeight']:,} fuel credited for the block lottery" if has_bond else ""
    lines.append(
        f"{count_of(totals['jobs'], 'job')}, {totals['fuel']:,} fuel: {nor(totals, 'earnedWei')} earned, "
        f"{nor(totals, 'paidWei')} paid, {nor(totals, 'gasWei')} spent on gas{credit}"
    )
    if int(totals["earnedWei"]):
        lines.append("earned and paid are the jobs' prices, before the protocol fee and royalties")
    if int(totals.get("hostingWei", 0)):
        lines.append(f"hosting: {nor(totals, 'hostingWei')} collected, after the protocol fee and before gas")
    return "\n".join(lines)


def _parse_capacity(text: str) -> int:
    return parse_fuel(text, "--capacity", CAPACITY_MAX, minimum=0)
