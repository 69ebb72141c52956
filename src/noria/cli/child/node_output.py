"""What the commands print that run a child's node. Import it lazily."""

from __future__ import annotations

from pathlib import Path

from noria.bindings.access import ChainAccess, ChainAccessError
from noria.childchain.client.forcing import USUAL_ROOM
from noria.childchain.client.names import KnownChild
from noria.childchain.client.progress import print_step
from noria.childchain.hub.prices import force_fee
from noria.cli.child.node_options import Serving
from noria.cli.shared import render
from noria.cli.shared.output import CliOutput
from noria.operate.servers.child_keepers import KEEPERS_MUST_STAY
from noria.operate.servers.child_roles import RetiredOperatorFunds
from noria.operate.servers.child_server import ChildServer, RunningChild
from noria.operate.servers.child_settings import NodeHistory
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount, format_amount
from noria.primitives.types import Address


def announcing_server(serving: Serving, data_dir: Path | None, history: NodeHistory) -> ChildServer:
    """Return a server that prints its progress, and its facts when it is ready."""

    def announce(running: RunningChild) -> None:
        _describe(running).print(as_json=serving.json_output)

    return ChildServer(serving.listening(), data_dir, print_step, announce, history)


async def describe_retirement(
    access: ChainAccess, child: KnownChild, address: Address, retired: RetiredOperatorFunds | None
) -> CliOutput:
    """Say what a former operator has on both chains."""
    account = checksum_address(address)
    fields = {
        "child": child.number,
        "account": account,
        "balance_wei": retired and str(retired.balance),
        "remaining_wei": retired and str(retired.remaining),
    }
    if retired is None:
        return CliOutput("", fields)
    lines = [f"Retired from {child.label}: {account} has {exact_amount(retired.balance)}"]
    if retired.kept is not None:
        lines.append(f"The child holds {exact_amount(retired.kept)}, and {KEEPERS_MUST_STAY}")
    if retired.remaining:
        try:
            base_fee = (await access.head()).base_fee
        except ChainAccessError as error:  # The bond has returned, and a repeated command would not say so.
            return CliOutput("\n".join(lines), fields, failure=error)
        lines.append(remainder(retired.remaining, base_fee, child.reference))
    return CliOutput("\n".join(lines), fields)


def remainder(wei: int, base_fee: int, reference: str) -> str:
    """Describe a balance on the child. Advise ``leave`` only if that would withdraw it."""
    if wei <= force_fee(USUAL_ROOM, base_fee):
        return f"{exact_amount(wei)} stays on the child, less than a withdrawal costs"
    return f"{exact_amount(wei)} remain on the child: run `noria child leave {reference}`"


def _describe(running: RunningChild) -> CliOutput:
    node = running.node
    child = running.child
    account = node.replica.history.operator
    chain_id = node.chain.engine.chain_id
    operator = None if account is None else checksum_address(account)
    rows = {
        "Child": f"{child.name} (number {child.number})" if child.name else f"number {child.number}",
        "Chain id": chain_id,
        "Parent": running.parent,
        "Operator": operator or "none",
        "Keeper": node.keeper and checksum_address(node.keeper.key.address),
        "Bond": node.state and format_amount(node.state.bond),
        "Price": node.operator and f"{format_amount(node.operator.price, 'gwei')} per gas",
        "Relayer": running.relayer and checksum_address(running.relayer.address),
        "Head": f"block {node.chain.head.number}",
        "Storage": node.config.folder,
    }
    facts = {
        "name": child.name,
        "child": child.number,
        "chain_id": chain_id,
        "url": running.server.http_url,
        "parent": running.parent,
        "operator": operator,
    }
    text = render.fields({name: value for name, value in rows.items() if value}, width=9)
    return CliOutput(f"{text}\nListening on {running.server.listening}", facts)
