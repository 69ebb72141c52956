"""``noria data ask`` and ``requests``: a researcher buys answers, and collects refunds."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Annotated, Final

import typer

from noria.cli.shared.errors import BadArgument, CommandError, bad_argument
from noria.cli.shared.help import examples
from noria.cli.shared.keys import KeyOptions
from noria.cli.shared.node_access import JsonOption, NodeOption, amount_option, connected
from noria.cli.shared.option_groups import with_groups
from noria.cli.shared.output import note, warn
from noria.cli.shared.quantities import parse_seconds
from noria.datasets.arguments import describe_arguments, parse_arguments
from noria.datasets.client.buyer import Buyer, Outcome
from noria.datasets.client.purchases import Purchase, Purchases
from noria.datasets.errors import DataError
from noria.datasets.hub.calls import WAIT_SECONDS_MAX, WAIT_SECONDS_MIN
from noria.datasets.hub.views import State, read_set
from noria.datasets.listing import read_listing
from noria.datasets.scripts import check_arguments, read_approvable, script_hash
from noria.datasets.trials.doubts import doubts_before_asking
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.text import mask_unprintable
from noria.primitives.times import format_time

EXIT_CODES: Final = {"failed": 3, "refused": 4, "expired": 5, "open": 6}
MAY_DIFFER: Final = (
    "this result may be wrong: on the real data, the sandbox warned that it may differ from ordinary "
    "Python's, as after a 32-bit overflow. Ask the owner for the warning in its log"
)
app = typer.Typer()


@app.command(epilog=examples("noria data ask cardio.dataset risk.py min_age=40"))
@with_groups
def ask(
    *,
    file: Annotated[Path, typer.Argument(help="The .dataset file from the owner.")],
    script: Annotated[Path, typer.Argument(help="The script that the owner has approved.")],
    values: Annotated[
        list[str] | None, typer.Argument(help="The arguments of its main.", metavar="[NAME=VALUE]...")
    ] = None,
    max_price: Annotated[
        str | None,
        typer.Option(help="The most that you pay.", metavar="AMOUNT", show_default="the price in the file"),
    ] = None,
    deadline: Annotated[
        str, typer.Option(help="How long the owner may take, from 3h to 7d.", metavar="DURATION")
    ] = "1d",
    wait: Annotated[bool, typer.Option(help="Wait for the answer.")] = True,
    again: Annotated[bool, typer.Option("--again", help="Pay anew for a question that has ended.")] = False,
    node: NodeOption = None,
    keys: KeyOptions,
    json_output: JsonOption = False,
) -> None:
    """Pay for the result of an approved script.

    Repeat the command to resume it, or to print its answer again: it pays only once.

    The exit status is 3 if the script failed, 4 after a refusal, 5 after the deadline, and 6 if the request
    is still open. A refusal and the deadline refund the price.
    """
    seconds = parse_seconds(deadline, "--deadline")
    if not WAIT_SECONDS_MIN <= seconds <= WAIT_SECONDS_MAX:
        raise BadArgument(f"--deadline {deadline} is out of range: choose 3h to 7d")
    listing, code = read_listing(file), read_approvable(script)
    with bad_argument(DataError):
        check_arguments(code, arguments := parse_arguments(values or ()))
    for doubt in doubts_before_asking(code, values or ()):
        warn(doubt)
    price_max = listing.price if max_price is None else amount_option(max_price, "--max-price")
    title, key = f"{listing.name} {script.name} {describe_arguments(arguments)}".strip(), keys.key()

    async def run() -> tuple[Purchase, Outcome]:
        async with connected(node, pays=True) as access:
            published = await read_set(access, listing.set)
            question = (listing.check(access.genesis_root, published), script_hash(code), arguments)
            purchases, buyer = Purchases(access.genesis_root, key.address), Buyer(access, key, note)
            number = purchases.last(*question) or 1
            purchase = purchases.open(*question, number, title)
            kind = (await buyer.look(purchase)).kind
            # An end that the user has not seen belongs to an interrupted command, even with --again.
            is_repeat = purchase.recall("shown") == kind.encode()
            if again and is_repeat:
                purchase = purchases.open(*question, number + 1, title)
            elif not again and kind == "unsent" and number > 1:  # Only --again pays for a further one.
                purchase = purchases.open(*question, number - 1, title)
            elif is_repeat:
                note("you have asked this before, and pay nothing; --again pays for a new request")
            outcome = await buyer.follow(purchase, price_max, seconds, wait=wait)
            if outcome.kind in ("refused", "expired"):
                await buyer.claim()
            return purchase, outcome

    purchase, outcome = asyncio.run(run())
    if json_output or outcome.kind == "answer":
        print(_as_json(purchase, outcome) if json_output else outcome.text, flush=True)
    if outcome.may_differ:
        warn(MAY_DIFFER)
    if outcome.kind != "open":
        purchase.remember("shown", outcome.kind.encode())
    if outcome.kind == "open":
        note(f"{_describe(outcome)}; repeat the command to collect it")
        raise typer.Exit(EXIT_CODES["open"])
    if outcome.kind != "answer":
        error = CommandError(_describe(outcome))
        error.exit_code = EXIT_CODES[outcome.kind]
        raise error


@app.command(epilog=examples("noria data requests", "noria data requests --refund"))
@with_groups
def requests(
    *,
    refund: Annotated[bool, typer.Option("--refund", help="Collect all refunds that are due.")] = False,
    node: NodeOption = None,
    keys: KeyOptions,
    json_output: JsonOption = False,
) -> None:
    """List your questions with their answers, and collect refunds.

    It shows what this account has asked from this machine, and needs neither .dataset files nor scripts.
    """
    key = keys.key(create=not refund)

    async def run() -> None:
        async with connected(node, pays=refund) as access:
            purchases, buyer = Purchases(access.genesis_root, key.address), Buyer(access, key, note)
            if not (paths := purchases.paths()):
                note(f"{checksum_address(key.address)} has asked nothing on this chain from this machine")
            for path in paths:
                try:
                    purchase = purchases.load(path)
                except DataError as error:
                    warn(str(error))
                    continue
                outcome = await buyer.look(purchase)
                request = outcome.request
                if refund and request and request.state is State.OPEN and await buyer.refund(request):
                    outcome = await buyer.look(purchase)
                if outcome.kind != "unsent":
                    line = f"{mask_unprintable(purchase.title)}: {_describe(outcome)}"
                    print(_as_json(purchase, outcome) if json_output else line, flush=True)
                if outcome.may_differ:
                    warn(f"{mask_unprintable(purchase.title)}: {MAY_DIFFER}")
            if refund:
                await buyer.claim()

    asyncio.run(run())


def _describe(outcome: Outcome) -> str:
    if outcome.kind == "answer" or (request := outcome.request) is None:
        return outcome.text
    name, price = f"request {request.number}", exact_amount(request.price)
    return {
        "open": f"{name} is open, and its {price} can be refunded after {format_time(request.deadline)}",
        "failed": f"{name} failed, and cost {price}: {outcome.text}",
        "refused": f"{name} was refused, and your {price} were refunded. The owner says: {outcome.text}",
        "expired": f"{name} expired without an answer, and your {price} were refunded",
    }[outcome.kind]


def _as_json(purchase: Purchase, outcome: Outcome) -> str:
    request, is_answer = outcome.request, outcome.kind == "answer"
    fields = {
        "question": purchase.title,
        "id": f"0x{purchase.id.hex()}",
        "request": request and request.number,
        "outcome": outcome.kind,
        "price_wei": request and str(request.price),
        "deadline": request and request.deadline,
        "reason": None if is_answer else outcome.text or None,
        "may_differ": outcome.may_differ,
    }
    # Parsing the result could round its numbers.
    return f'{json.dumps(fields)[:-1]}, "result": {outcome.text if is_answer else "null"}}}'
