"""``noria miner status``: a miner's standing, as a table in a terminal and as JSON elsewhere."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from typing import Annotated, Any

import typer

from noria.account.providers.node_url import DEFAULT_URL
from noria.cli.mining.account import MinerChoice, named_folder, no_miner_advice
from noria.cli.network.output import printer
from noria.cli.shared.command import JsonOption, command
from noria.cli.shared.node_access import address_option
from noria.cli.shared.output import json_text
from noria.cli.shared.render import prose_fields
from noria.market.standing import MinerStanding, StandingState
from noria.node.storage.native_storage import usage_json
from noria.operate.miner.agents import fleet_status
from noria.operate.miner.events import enclave_line
from noria.operate.miner.registry.client import read_status
from noria.operate.miner.registry.registration import NotRegistered
from noria.operate.network.disk import native_disk_text
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount, short_amount
from noria.primitives.errors import OperationError
from noria.primitives.formatting import count_of, per_core_hour
from noria.primitives.text import one_line

app = typer.Typer()


@command(
    app, examples=["noria miner status", "noria miner status --dir ./my-miner", "noria miner status 0x…"]
)
def status(
    address: Annotated[str | None, typer.Argument(help="Miner address. Defaults to this machine's.")] = None,
    *,
    choice: MinerChoice,
    json_output: JsonOption = False,
) -> None:
    """Show a miner's standing, its money and the next step.

    A running miner's own node adds its activity and its problems. A pipe gets JSON, which also details the
    agents and batch jobs. NORIA_NODE applies only with ADDRESS, because it may name another's node.
    """
    url, account = choice.locate(None if address is None else address_option(address, "ADDRESS"))
    try:
        standing, found = read_status(url, account, printer())
    except OperationError as error:
        if account is None and choice == MinerChoice() and url == DEFAULT_URL:
            raise OperationError(f"{no_miner_advice()} ({error})") from error
        raise
    stopped = ""
    if address is not None and standing.state is StandingState.UNREGISTERED and "enclave" not in found:
        raise NotRegistered(standing)
    if "node" in found:
        if fleet := fleet_status(named_folder(choice.folder, choice.config), standing.address):
            found["fleet"] = fleet
    elif address is None and choice.node is None and (standing.bond or standing.has_enclave):
        stopped = f"the miner's node does not answer: {choice.miner().start_command} starts it"
        found["problems"].append(stopped)
    if address is None and choice.node is None and (disk := usage_json(choice.miner().node)):
        found["nativeDisk"] = disk
    if json_output or not sys.stdout.isatty():
        print(json_text(found, indent=2), flush=True)
        # Programs tell by the exit code whether a miner is registered.
        if not standing.is_registered and "enclave" not in found:
            raise OperationError(standing.line) if standing.is_syncing else NotRegistered(standing)
    else:
        _print_table(standing, found, stopped)


def _print_table(standing: MinerStanding, found: dict[str, Any], stopped: str) -> None:
    """Print the status. `stopped` says that the node does not answer, which is an error if it should work."""
    is_missed = bool(stopped) and standing.state is StandingState.ACTIVE
    if is_missed:
        found["problems"].remove(stopped)
    rows = _rows(standing, found, "registered, but not working" if is_missed else standing.summary)
    print(prose_fields((name, one_line(text)) for name, text in rows if text), flush=True)
    if is_missed:
        raise OperationError(stopped)


def _rows(
    standing: MinerStanding, found: Mapping[str, Any], summary: str
) -> Iterator[tuple[str, str | None]]:
    yield "Miner", f"{checksum_address(standing.address)} on {found['chain']}"
    yield "Standing", summary
    yield "Next step", standing.next_step
    # The amounts of a node that syncs may be weeks old.
    if not standing.is_syncing:
        yield "Bond", exact_amount(standing.bond)
        yield "Balance", short_amount(standing.balance)
        if standing.bond or standing.has_enclave:
            yield "Price", per_core_hour(standing.ask_price)
            yield "Capacity", f"{standing.capacity:,} fuel per epoch"
            yield "Weight", f"{found.get('weight', 0):,}, which sets its share of blocks and votes"
    if work := found.get("work"):
        yield "Cores", f"{work['cores']:,}, with {count_of(work['running'], 'call')} running"
        earned = short_amount(int(work["earnedWei"]))
        yield "Earned", f"{earned} in {count_of(work['jobs'], 'job')}; see `noria miner earnings`"
    if node := found.get("node"):
        counts = map(
            count_of, (node["blocks"], node["votes"], node["slotsLost"]), ("block", "vote", "lost slot")
        )
        yield "Node", f"{', '.join(counts)} since its start"
        yield from _role_rows(node)
    if disk := found.get("nativeDisk"):
        yield "Disk", f"native calls use {native_disk_text([disk])}; see `noria miner prune`"
    if fleet := found.get("fleet"):
        yield "Agents", f"{len(fleet['agents'])} connected; --json details them and the batch jobs"
    for problem in found["problems"]:
        if problem != standing.line:
            yield "Problem", problem


def _role_rows(node: Mapping[str, Any]) -> Iterator[tuple[str, str | None]]:
    yield "Resting", node.get("resting")
    if enclave := node.get("enclave"):
        yield "Enclave", enclave_line(enclave, enclave["registeredUntil"])
    if jury := node.get("jury"):
        yield "Jury", jury["problem"]
    if hosting := node.get("hosting"):
        yield "Hosting", hosting["problem"]
        for hosted in hosting["apps"]:
            yield "Hosting", ", ".join(filter(None, (hosted["name"], hosted["role"], hosted["problem"])))
