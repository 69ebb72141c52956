"""``noria node``: runs a full node in the foreground."""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path
from typing import Annotated

import typer

from noria.cli.mining.enclave import EnclaveOptions
from noria.cli.mining.fleet import FleetOptions
from noria.cli.mining.hosting import HostingOption
from noria.cli.mining.jury import JuryOption
from noria.cli.mining.native import NativeOptions
from noria.cli.mining.oracle import OracleOptions
from noria.cli.mining.sharing import SharingOptions
from noria.cli.network.output import printer
from noria.cli.node.gateway import GatewayOptions
from noria.cli.shared.command import command
from noria.cli.shared.node_options import (
    BootstrapOption,
    ConfigOption,
    DataDirOption,
    NodeStartOptions,
    RelayOption,
    SpecOption,
    load_settings,
)
from noria.cli.shared.quantities import Duration, Size
from noria.node.config import NodeConfig
from noria.operate.miner.settings import relay_settings

app = typer.Typer()


@command(
    app,
    examples=[
        "noria node --spec chain.json --bootstrap /ip4/192.0.2.1/tcp/30400",
        "noria node --config node.toml",
        "noria node --dir ./node --rpc-port 0",
    ],
)
def node(
    *,
    config: ConfigOption = None,
    data_dir: DataDirOption = None,
    spec: SpecOption = None,
    network: Annotated[
        str | None,
        typer.Option(metavar="URL#ROOT", help="A public network's file, in place of --spec and --bootstrap."),
    ] = None,
    bootstrap: BootstrapOption = None,
    listen: Annotated[
        list[str] | None,
        typer.Option(
            metavar="ADDRESS",
            help="Listening address for peers. May be repeated.",
            show_default="/ip4/0.0.0.0/tcp/30400",
        ),
    ] = None,
    relay: RelayOption = None,
    start: NodeStartOptions,
    rpc_port: Annotated[
        int | None, typer.Option(help="JSON-RPC port; 0 picks a free port.", show_default="8545")
    ] = None,
    workers: Annotated[
        int | None,
        typer.Option(help="Has no effect: two processes verify work certificates.", show_default="1"),
    ] = None,
    miner_keystore: Annotated[
        Path | None, typer.Option(help="The miner's BLS key file (EIP-2335); needed to produce blocks.")
    ] = None,
    miner_address: Annotated[str | None, typer.Option(help="The miner's account.")] = None,
    password_file: Annotated[
        Path | None, typer.Option(help="File whose first line is the key file's password.")
    ] = None,
    miner_account_keystore: Annotated[
        Path | None,
        typer.Option(help="Folder with the miner account's key file; needed to run jobs."),
    ] = None,
    mine_jobs: Annotated[
        bool | None,
        typer.Option("--mine-jobs/--no-mine-jobs", help="Accept jobs from requesters.", show_default="yes"),
    ] = None,
    job_workers: Annotated[
        int | None,
        typer.Option(
            "--cores", "--job-workers", help="Units of jobs to run in parallel.", show_default="one per core"
        ),
    ] = None,
    job_storage_mb: Annotated[
        int | None,
        typer.Option(
            "--job-storage",
            "--job-storage-mb",
            parser=Size(bare="MiB", unit="MiB"),
            help="Storage for requesters' uploads.",
            show_default="4GiB",
        ),
    ] = None,
    work_storage_mb: Annotated[
        int | None,
        typer.Option(
            "--work-storage",
            "--work-storage-mb",
            parser=Size(bare="MiB", unit="MiB"),
            help="Storage for credited work; 0 is no limit.",
            show_default="8GiB on a public network",
        ),
    ] = None,
    models: Annotated[
        Path | None, typer.Option(help="Folder of the models to offer.", show_default="your installed models")
    ] = None,
    install_models: Annotated[
        bool | None,
        typer.Option(
            "--install-models/--no-install-models",
            help="Install any model that a local requester sends.",
            show_default="no",
        ),
    ] = None,
    jury: JuryOption = None,
    hosting: HostingOption = None,
    enclave: EnclaveOptions,
    oracle: OracleOptions,
    native: NativeOptions,
    fleet: FleetOptions,
    sharing: SharingOptions,
    gateway: GatewayOptions,
    unbonded_ask: Annotated[
        str | None,
        typer.Option(
            help="Price per fuel of a miner that has an enclave and no bond.",
            metavar="AMOUNT",
            show_default="the last price, or the floor price",
        ),
    ] = None,
    fee_recipient: Annotated[
        str | None, typer.Option(help="Address that receives tips and rewards.", show_default="the miner")
    ] = None,
    programs: Annotated[
        Path | None, typer.Option(help="Folder that contains the chain's pinned programs.")
    ] = None,
    archive: Annotated[
        bool | None,
        typer.Option("--archive/--no-archive", help="Keep every state and block.", show_default="no"),
    ] = None,
    keep_blocks_days: Annotated[
        int | None,
        typer.Option(
            "--keep-blocks",
            "--keep-blocks-days",
            parser=Duration(bare="days", unit="days", is_whole=True),
            help="How long to keep blocks, at least 10d; 0 keeps all.",
            show_default="20d",
        ),
    ] = None,
    log_json: Annotated[
        bool | None,
        typer.Option("--log-json/--log-text", help="Log as JSON lines or as text.", show_default="text"),
    ] = None,
) -> None:
    """Run a full node.

    The node joins a network and follows its chain. With a miner key, it also mines. It is ready when it
    prints `Listening on http://…`. Press Ctrl-C to stop it.

    Flags override `NORIA_…` environment variables, which override the configuration file. `noria config show`
    prints the resulting settings.
    """
    given = {name: value for name, value in locals().items() if name not in ("config", "relay", "native")}
    # The fields `enclave`, `oracle` and `gateway` replace the groups of the same names.
    given |= asdict(enclave) | asdict(oracle) | asdict(gateway) | relay_settings(relay)
    given |= asdict(given.pop("start")) | asdict(given.pop("fleet")) | given.pop("sharing").settings()
    given |= native.settings(data_dir or NodeConfig().data_dir, fleet=asdict(fleet))
    settings, _ = load_settings(config, given)
    from noria.operate.servers.full_node import serve

    serve(settings, printer())
