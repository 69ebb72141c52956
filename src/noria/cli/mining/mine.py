"""``noria mine``: sets up a miner, joins a network and mines."""

from __future__ import annotations

from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import typer

from noria.cli.mining.enclave import EnclaveOptions, notify_if_simulated
from noria.cli.mining.events import print_event
from noria.cli.mining.fleet import FleetOptions
from noria.cli.mining.hosting import HostingOption
from noria.cli.mining.jury import JuryOption
from noria.cli.mining.native import NativeOptions
from noria.cli.mining.oracle import OracleOptions
from noria.cli.mining.sharing import SharingOptions
from noria.cli.shared.command import JsonOption, command
from noria.cli.shared.node_access import amount_option
from noria.cli.shared.node_options import BootstrapOption, NodeStartOptions, RelayOption, SpecOption
from noria.cli.shared.quantities import Duration, parse_fuel
from noria.node.config_sources import is_unset
from noria.operate.miner.config import keep_limits, mine_config, saved_options
from noria.operate.miner.events import EventReporter
from noria.operate.miner.folder import DEFAULT_FOLDER, GROUP_SETTINGS, MineFolder, MinerIdentity
from noria.operate.miner.machine import check_enclave_machine
from noria.operate.miner.network import (
    NetworkTarget,
    target_finder,
)
from noria.operate.miner.options import CAPACITY_MAX, CORES_MAX, MiningOptions
from noria.operate.miner.settings import relay_settings, unread_variables
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import BadArgument

app = typer.Typer()


@dataclass(frozen=True, slots=True, kw_only=True)
class TermOptions:
    """The options that say what a miner offers."""

    ask: Annotated[
        str | None,
        typer.Option(
            "--ask-price",
            "--ask",
            help="Your price per fuel, such as '0.002 gwei'. `noria price` lists other miners' prices.",
            metavar="AMOUNT",
            show_default="the chain's floor price",
        ),
    ] = None
    capacity: Annotated[
        str | None,
        typer.Option(
            help="Fuel offered per epoch, such as 2e11. Jobs and jury seats follow it.",
            metavar="FUEL",
            show_default="all that the bond covers",
        ),
    ] = None
    cores: Annotated[
        int | None,
        typer.Option(min=0, max=CORES_MAX, help="Units to run in parallel; 0 uses all cores but one."),
    ] = None
    bond: Annotated[
        str | None,
        typer.Option(
            help="Bond to deposit at registration.", metavar="AMOUNT", show_default="the minimum plus 2 %"
        ),
    ] = None
    jury: JuryOption = None
    hosting: HostingOption = None
    enclave: EnclaveOptions
    oracle: OracleOptions
    native: NativeOptions
    fleet: FleetOptions
    sharing: SharingOptions
    no_bond: Annotated[
        bool,
        typer.Option(
            "--no-bond", help="With --enclave: pay no bond, and run only jobs that name this miner."
        ),
    ] = False

    def parse(self, folder: Path, **others: Any) -> MiningOptions:
        """Return the terms of the miner in `folder`, with `others` as settings. Raise `BadArgument`."""
        if self.no_bond and (self.bond is not None or self.capacity is not None):
            raise BadArgument("--bond and --capacity apply only to a bonded miner: remove them or --no-bond")
        saved = saved_options(folder)
        fleet = self.fleet.settings(saved)
        given = self.native.settings(folder, saved, fleet) | fleet | self.oracle.settings()
        given |= self.sharing.settings() | asdict(self.enclave) | others
        given |= {"job_workers": self.cores, "jury": self.jury, "hosting": self.hosting}
        return MiningOptions(
            ask=None if self.ask is None else amount_option(self.ask, "--ask-price"),
            capacity=None if self.capacity is None else parse_fuel(self.capacity, "--capacity", CAPACITY_MAX),
            bond=None if self.bond is None else amount_option(self.bond, "--bond"),
            no_bond=self.no_bond,
            # An empty list of labels removes the saved ones.
            settings={
                name: value for name, value in given.items() if not is_unset(value) or name == "labels"
            },
        )


@command(
    app,
    examples=[
        "noria mine",
        "noria mine --ask-price '0.002 gwei' --cores 4 --dir ./my-miner",
        "noria mine --enclave --no-bond",
        "noria mine --oracle",
        "noria mine --native-for 0x70997970C51812dc3A010C7d01b50e0d17dc79C8",
        "noria mine --network https://example.org/network.json#ROOT",
        "noria mine --network ./network-folder",
        "noria mine --spec chain.json --bootstrap /ip4/192.0.2.1/tcp/30400/p2p/12D3KooW…",
    ],
)
def mine(
    *,
    terms: TermOptions,
    folder: Annotated[
        Path, typer.Option("--dir", help="Folder for the miner's keys and node data; created if missing.")
    ] = DEFAULT_FOLDER,
    network: Annotated[
        str | None,
        typer.Option(
            "--network",
            "--chain",
            metavar="NETWORK",
            help="A public network's file as URL#ROOT or a path, the folder of a local or remote network, or "
            "the name that `noria network use` has saved.",
            show_default="the running network",
        ),
    ] = None,
    spec: SpecOption = None,
    bootstrap: BootstrapOption = None,
    listen: Annotated[
        list[str] | None,
        typer.Option(
            metavar="ADDRESS",
            help="Listening address for peers and requesters. May be repeated.",
            show_default="loopback on a local network, otherwise /ip4/0.0.0.0/tcp/30400",
        ),
    ] = None,
    relay: RelayOption = None,
    start: NodeStartOptions,
    rpc_port: Annotated[
        int | None, typer.Option(min=0, max=65_535, help="JSON-RPC port.", show_default="a free port")
    ] = None,
    summary_seconds: Annotated[
        float,
        typer.Option(
            "--every", parser=Duration(bare="s", least=1), help="Time between summaries.", show_default="30s"
        ),
    ] = 30.0,
    json_output: JsonOption = False,
) -> None:
    """Earn NOR by running jobs and producing blocks.

    Creates the keys and a node folder, joins the network, registers with a bond, and reports work and
    earnings. If the network has a faucet, it provides the bond. Otherwise the command prints the amount and
    address to fund. To mine for a group, use `noria network join`.

    Press Ctrl-C to stop. Run the command again to resume as the same miner. To withdraw the bond, use `noria
    miner exit`.

    `node.toml` in the folder takes a node's other settings, and keeps limits such as --cores and --hours for
    later runs. A consent such as --native lasts for one run, unless you write it there.

    **Keep the folder private.** It contains the keys and their password, which together control your funds.
    """
    if (folder / GROUP_SETTINGS).exists():
        raise BadArgument(f"{folder} belongs to a group: start it with `noria network up --dir {folder}`")
    options = terms.parse(folder, listen=listen, rpc_port=rpc_port, **asdict(start), **relay_settings(relay))
    config, _ = mine_config(folder, options)  # A mistake must create no folder.
    reporter = EventReporter(partial(print_event, as_json=json_output))
    find = target_finder(network, spec, bootstrap, reporter.warn)
    if unread := unread_variables():
        reporter.warn(unread)
    with MineFolder(folder) as home:
        target = find(home.path)
        notify_if_simulated(target.chain.simulated_enclaves)
        if config.enclave and not target.chain.simulated_enclaves:
            check_enclave_machine(config.job_workers, is_local=target.local is not None)
        identity = home.identity()
        from noria.operate.miner.node import MinerNode

        config, _ = mine_config(home.path, options, target)
        options = replace(options, had_no_bond=home.keep_no_bond(options.no_bond))
        _print_banner(home, target, identity, reporter)
        for line in keep_limits(home.path, options.settings, reporter.warn):
            if not json_output:
                reporter.report("settings", line)
        MinerNode(home, target, identity, options, config, reporter, summary_seconds).run()


def _print_banner(
    home: MineFolder, target: NetworkTarget, identity: MinerIdentity, reporter: EventReporter
) -> None:
    address = checksum_address(identity.account.address)
    what = "created" if identity.is_new else "loaded"
    reporter.report(
        "miner",
        f"{what} miner {address} in {home.path}",
        address=address,
        folder=str(home.path),
        new=identity.is_new,
    )
    reporter.report(
        "network", f"joining {target.chain.name}", chain=target.chain.name, peers=list(target.peers)
    )
    if warning := home.loss_warning():
        reporter.warn(warning)
    if target.skipped is not None:
        reporter.warn(
            f"{home.path} belongs to another network than the one in {target.skipped}. If its own was "
            "deleted, start a new miner with another --dir"
        )
