"""``noria data publish``, ``price`` and ``close``: an owner's offer on the chain."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Annotated

import typer

from noria.bindings.access import CallReverted, ChainAccess
from noria.bindings.sending import TransactionReverted, TransactionSender
from noria.cli.data.owner_options import (
    NameArgument,
    OwnerOptions,
    YesOption,
    open_folder,
    owner_key,
    published,
)
from noria.cli.data.sample import agreed_sample, checked_sample
from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.keys import KeyOptions
from noria.cli.shared.node_access import amount_option, connected
from noria.cli.shared.option_groups import with_groups
from noria.cli.shared.output import confirm, note, show, warn
from noria.client.wallet import FAUCET_WEI, NoFaucet, faucet
from noria.datasets.hub.calls import close_call, publish_call, set_price_call
from noria.datasets.hub.views import Published, read_fee, read_set
from noria.datasets.listing import write_listing
from noria.datasets.owner.costs import covered_fuel
from noria.datasets.owner.private_folder import (
    PrivateFolder,
    check_simulation,
    create_folder,
    earlier_sample,
    parent_of,
)
from noria.datasets.owner.rules import read_rules
from noria.execution.system_contracts import DATA_MARKET
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.disk.storage_faults import writing
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.keys import PrivateKey

app = typer.Typer()


@app.command(
    epilog=examples(
        "noria data publish patients.csv --rules rules.toml",
        "noria data publish patients.csv --sample invented.csv --rules rules.toml",
        "noria data publish --resume cardio",
    )
)
@with_groups
def publish(
    *,
    data: Annotated[
        Path | None, typer.Argument(exists=True, help="The real records: a file or a folder.")
    ] = None,
    sample: Annotated[
        Path | None,
        typer.Option(exists=True, help="Invented records in the same form; public.", show_default="invented"),
    ] = None,
    rules: Annotated[Path, typer.Option(help="File with the name, price and rules.")] = Path("rules.toml"),
    resume: Annotated[
        str | None, typer.Option(help="Finish this data set, or write its file again.", metavar="NAME")
    ] = None,
    output: Annotated[
        Path | None, typer.Option(help="The file to share.", show_default="NAME.dataset")
    ] = None,
    yes: YesOption = False,
    options: OwnerOptions,
    keys: KeyOptions,
    json_output: JsonOption = False,
) -> None:
    """Offer a data set, and write the file that researchers need.

    Without --sample, it invents one and asks for your consent. The records stay in a private folder on this
    machine. A repeated command registers nothing twice.
    """
    if (data is None) == (resume is None) or (sample and not data):
        raise BadArgument("give the data with --rules and any --sample, or only --resume NAME")
    known = None if resume is None else open_folder(resume, options)
    wanted = known.rules if known else read_rules(rules)[0]
    key = owner_key(known, keys) if known else keys.key(create=True)
    output = output or Path(f"{wanted.name}.dataset")
    if output.suffix != ".dataset":
        raise BadArgument(f"--output {output} must end with .dataset, so that it replaces no other file")

    async def run() -> None:
        async with connected(options.node, pays=True) as access:
            chain = access.genesis_root
            folder = known
            check_simulation(wanted, chain, options.node)
            if not known and not await covered_fuel(access, wanted, wanted.price):
                raise OperationError(f"the price does not cover the gas of an answer: raise it in {rules}")
            if folder is None:
                assert data is not None
                parent = options.folder or parent_of(chain)
                if sample:
                    files = checked_sample(data, sample)
                else:
                    files = earlier_sample(parent, wanted.name) or agreed_sample(data, yes)
                folder = create_folder(parent, data, files, rules, chain, key.address)
            folder.check_chain(chain, options.node)
            await _fund_new_account(access, key)
            listing = folder.listing()
            call = publish_call(listing.data_hash, listing.key, listing.price, listing.note)
            entry = await _bring_about(access, key, folder, call, lambda _: True)
            if entry.note != listing.note:
                raise OperationError(f"the sample or the rules in {folder.path} have changed: restore them")
            if not entry.is_open:
                raise OperationError(f"{wanted.name} is closed for ever: publish the data under another name")
            if not known and entry.price != wanted.price:
                warn(f"{wanted.name} keeps its price: `noria data price` changes it")
            if unchecked := folder.rules_in_force().warning():
                warn(unchecked)
            with writing(output):
                write_listing(output, listing)
            note(f"{folder.path} holds a copy of the data and its key: keep it secret, and back it up")
            text = f"{await _terms(access, entry)}\nshare {output}, and run `noria data serve {wanted.name}`"
            _show(json_output, text, entry, file=str(output), folder=str(folder.path))

    asyncio.run(run())


@app.command(epilog=examples("noria data price cardio", 'noria data price cardio "8 NOR"'))
@with_groups
def price(
    *,
    name: NameArgument,
    amount: Annotated[str | None, typer.Argument(help="The price of new requests.")] = None,
    options: OwnerOptions,
    keys: KeyOptions,
    json_output: JsonOption = False,
) -> None:
    """Show or change the price of an answer."""
    folder = open_folder(name, options)
    new = None if amount is None else amount_option(amount, "AMOUNT")
    key = None if new is None else owner_key(folder, keys)

    async def run() -> None:
        async with connected(options.node, pays=new is not None) as access:
            entry = await published(access, folder, options)
            if new is not None and key is not None:
                call = set_price_call(folder.set, new)
                entry = await _bring_about(access, key, folder, call, lambda now: now.price == new)
            with closing(folder.database()) as database:
                fuel = max((each.fuel for each in database.approvals()), default=1)
            if await covered_fuel(access, folder.rules, entry.price) < fuel:
                warn("an answer can cost you more than this price: raise it")
            if entry.price > folder.rules.price:
                note("the .dataset file names the first price, so researchers must add --max-price")
            _show(json_output, await _terms(access, entry), entry)

    asyncio.run(run())


@app.command(epilog=examples("noria data close cardio"))
@with_groups
def close(
    *,
    name: NameArgument,
    yes: YesOption = False,
    options: OwnerOptions,
    keys: KeyOptions,
    json_output: JsonOption = False,
) -> None:
    """Stop new requests for ever."""
    folder = open_folder(name, options)
    key = owner_key(folder, keys)
    confirm(f"Close {name}? It cannot open again", yes)

    async def run() -> Published:
        async with connected(options.node, pays=True) as access:
            await published(access, folder, options)
            return await _bring_about(
                access, key, folder, close_call(folder.set), lambda now: not now.is_open
            )

    text = (
        f"{name} is closed. Its service still answers open requests, unless you revoke their approvals.\n"
        f"The copy of the data and the log stay in {folder.path} until you delete it."
    )
    _show(json_output, text, asyncio.run(run()))


async def _fund_new_account(access: ChainAccess, key: PrivateKey) -> None:
    """Draw on the network's faucet. Without one, the transaction's own error names the amounts."""
    if not await access.balance(key.address):
        with suppress(NoFaucet):
            await faucet(access, key.address)
            note(f"the faucet sent {exact_amount(FAUCET_WEI)} to {checksum_address(key.address)}")


async def _bring_about(
    access: ChainAccess,
    key: PrivateKey,
    folder: PrivateFolder,
    call: bytes,
    holds: Callable[[Published], bool],
) -> Published:
    """Send a call unless its effect `holds`. A killed command's transaction may still get there first."""
    if (entry := await read_set(access, folder.set)) and holds(entry):
        return entry
    problem: object = "a reorganisation has undone the transaction"
    try:
        await TransactionSender(access, key).send_call(DATA_MARKET, call)
    except (CallReverted, TransactionReverted) as error:
        problem = error
    if (entry := await read_set(access, folder.set)) and holds(entry):
        return entry
    raise OperationError(f"{problem}: repeat the command")


async def _terms(access: ChainAccess, entry: Published) -> str:
    state = "open" if entry.is_open else "closed"
    share = entry.price - await read_fee(access, entry.price)
    return (
        f"{entry.note.split()[0]} of {checksum_address(entry.owner)} is {state}: an answer costs "
        f"{exact_amount(entry.price)}, of which you get {exact_amount(share)}"
    )


def _show(json_output: bool, text: str, entry: Published, **more: object) -> None:
    fields = {"set": entry.set, "owner": checksum_address(entry.owner), "open": entry.is_open}
    show(json_output, text, name=entry.note.split()[0], price_wei=str(entry.price), **fields, **more)
