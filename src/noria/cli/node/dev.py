"""``noria dev``: a single-process development chain, served over JSON-RPC."""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer
import uvloop

from noria.cli.shared.command import command
from noria.cli.shared.quantities import Amount, Duration, Size
from noria.cli.shared.server_options import AllowedHostOption, HostOption, LogLevelOption
from noria.execution.accounts import DEV_MNEMONIC
from noria.execution.dev.rules import CODE_BYTES_MAX, DevRules
from noria.execution.spec.chain_spec import MAX_GAS_LIMIT
from noria.node.dev.node import DevConfig
from noria.node.errors import InvalidConfiguration
from noria.node.logs import configure_logging
from noria.primitives.errors import BadArgument, bad_argument
from noria.primitives.types import NOR

if TYPE_CHECKING:
    from noria.node.dev.oracle import StandInConfig

LARGEST_CHAIN_ID: Final = 2**63 - 37
_fork_option: Final = partial(typer.Option, rich_help_panel="Forking")
_rule_option: Final = partial(typer.Option, rich_help_panel="Rules and fees")
_oracle_option: Final = partial(typer.Option, rich_help_panel="Oracle")
app = typer.Typer()


@dataclass(frozen=True, slots=True)
class DevOptions:
    """The options of ``noria dev``. Most are named like anvil's."""

    port: Annotated[
        int,
        typer.Option(
            "--port", "-p", min=0, max=65535, help="Port for HTTP and WebSocket; 0 picks a free port."
        ),
    ] = 8545
    host: HostOption = "127.0.0.1"
    block_time: Annotated[
        float | None,
        typer.Option(
            "--block-time",
            "--blockTime",
            "-b",
            parser=Duration(bare="s"),
            help="Produce blocks at this interval. By default, a block is produced as soon as a transaction "
            "is pending.",
        ),
    ] = None
    no_mining: Annotated[
        bool, typer.Option("--no-mining", "--no-mine", help="Produce blocks only on request (evm_mine).")
    ] = False
    fork_url: Annotated[
        list[str] | None,
        _fork_option(
            "--fork-url",
            "--rpc-url",
            "-f",
            metavar="URL[@BLOCK]",
            help="Start with the state of the chain behind this JSON-RPC URL, and with its chain id.",
        ),
    ] = None
    fork_block_number: Annotated[
        int | None,
        _fork_option(
            min=-(2**62),
            max=2**62,
            help="Fork this block, and cache its state on disk. -N counts back from the newest.",
            show_default="the newest",
        ),
    ] = None
    no_fork_cache: Annotated[
        bool,
        _fork_option(
            "--no-fork-cache",
            "--no-storage-caching",
            help="Neither read nor write the cache of the forked state.",
        ),
    ] = False
    data_dir: Annotated[
        Path | None,
        typer.Option(
            "--dir",
            help="Store the chain in this folder. By default, the chain is deleted on exit.",
        ),
    ] = None
    accounts: Annotated[
        int,
        typer.Option(
            "--accounts", "-a", min=0, max=1000, help="Number of funded accounts.", show_default="10"
        ),
    ] = 10
    mnemonic: Annotated[
        str | None,
        typer.Option(
            "--mnemonic",
            "-m",
            help="BIP-39 mnemonic for the accounts. Other users of this machine can see it.",
            show_default="test test … junk",
        ),
    ] = None
    chain_id: Annotated[
        int | None,
        typer.Option(min=1, max=LARGEST_CHAIN_ID, help="EIP-155 chain id.", show_default="5132114"),
    ] = None
    gas_limit: Annotated[
        int | None,
        typer.Option(min=1_000_000, max=2**63 - 1, help="Block gas limit.", show_default="36000000"),
    ] = None
    simulated_enclaves: Annotated[
        bool,
        typer.Option(
            "--simulated-enclaves", help="Accept quotes of simulated enclaves instead of real ones."
        ),
    ] = False
    cors_origin: Annotated[
        list[str] | None,
        typer.Option(
            "--cors-origin",
            "--allow-origin",
            help="Allowed CORS origin, or * for any. May be repeated.",
            metavar="ORIGIN",
        ),
    ] = None
    allowed_host: AllowedHostOption = None
    log_level: LogLevelOption = "info"
    quiet: Annotated[
        bool, typer.Option("--quiet", "--silent", "-q", help="Print only errors and the listening address.")
    ] = False
    fork_transaction_hash: Annotated[
        str | None,
        _fork_option(metavar="HASH", help="Fork the state after this transaction."),
    ] = None
    fork_header: Annotated[
        list[str] | None,
        _fork_option(
            metavar="'NAME: VALUE'",
            help="HTTP header for the forked node. May be repeated.",
        ),
    ] = None
    timeout: Annotated[
        float,
        _fork_option(
            parser=Duration(bare="ms", least=0.001, most=3600),
            help="Longest wait for the forked node, with retries. A bare number means ms.",
            show_default="20s",
        ),
    ] = 20.0
    balance: Annotated[
        int | None,
        typer.Option(
            parser=Amount(bare="NOR", most=2**128 * NOR),
            help="Balance of each account.",
            show_default="10000 NOR",
        ),
    ] = None
    timestamp: Annotated[
        int | None,
        typer.Option(min=0, help="Time of the genesis block, in Unix seconds.", show_default="now"),
    ] = None
    auto_impersonate: Annotated[
        bool,
        typer.Option("--auto-impersonate", "--auto-unlock", help="Let every address send without its key."),
    ] = False
    load_state: Annotated[Path | None, typer.Option(help="Start with the accounts of this dump.")] = None
    dump_state: Annotated[Path | None, typer.Option(help="Write the accounts to this file on exit.")] = None
    state: Annotated[Path | None, typer.Option(help="Load this dump if it exists, and write it on exit.")] = (
        None
    )
    hardfork: Annotated[
        str | None,
        _rule_option(help="Ethereum's rules: cancun, prague or osaka.", show_default="osaka"),
    ] = None
    code_size_limit: Annotated[
        int | None,
        _rule_option(
            parser=Size(bare="bytes", least=1, most=2**30),
            help="Size of the largest contract.",
            show_default="24KiB",
        ),
    ] = None
    disable_code_size_limit: Annotated[
        bool,
        _rule_option("--disable-code-size-limit", help="Allow contracts of any size."),
    ] = False
    disable_block_gas_limit: Annotated[
        bool,
        _rule_option("--disable-block-gas-limit", help="Allow blocks with any gas."),
    ] = False
    enable_tx_gas_limit: Annotated[
        bool,
        _rule_option(
            "--enable-tx-gas-limit",
            "--tx-gas-limit",
            help="Keep Osaka's 2^24 gas for a transaction, which the last three options lift.",
        ),
    ] = False
    base_fee: Annotated[
        int | None,
        _rule_option(
            "--base-fee",
            "--block-base-fee-per-gas",
            parser=Amount(bare="wei", most=2**62),
            help="Base fee of the first block. Zero stays zero.",
        ),
    ] = None
    gas_price: Annotated[
        int | None,
        _rule_option(
            parser=Amount(bare="wei", most=2**62), help="Gas price to suggest, unless the base fee is higher."
        ),
    ] = None
    no_priority_fee: Annotated[
        bool,
        _rule_option(
            "--no-priority-fee",
            "--disable-min-priority-fee",
            help="Suggest no tip, unless --gas-price does.",
        ),
    ] = False
    # These options of anvil ask for what the node always does.
    always: Annotated[
        bool,
        typer.Option("--steps-tracing", "--tracing", "--no-rate-limit", "--no-rpc-rate-limit", hidden=True),
    ] = False
    order: Annotated[str, typer.Option(hidden=True)] = "fees"
    oracle: Annotated[
        bool, _oracle_option("--oracle", help="Answer the oracle's requests in place of a panel.")
    ] = False
    source: Annotated[
        list[str] | None,
        _oracle_option(
            metavar="FILE",
            help="Publish this source or FILE.py:function, and print its name. May be repeated.",
        ),
    ] = None
    oracle_host: Annotated[
        list[str] | None,
        _oracle_option(
            metavar="NAME=IP:PORT",
            help="Fetch a host's pages from this address, even a private one. May be repeated.",
        ),
    ] = None
    oracle_roots: Annotated[
        Path | None, _oracle_option(metavar="FILE", help="Root certificates (PEM) for mapped hosts.")
    ] = None

    def check(self) -> None:
        """Raise `BadArgument` if the options contradict each other."""
        for clash, names in (
            (self.no_mining and self.block_time is not None, "--no-mining and --block-time"),
            (
                self.disable_code_size_limit and self.code_size_limit,
                "--disable-code-size-limit and --code-size-limit",
            ),
            (self.disable_block_gas_limit and self.gas_limit, "--disable-block-gas-limit and --gas-limit"),
            (self.state and (self.load_state or self.dump_state), "--state and --load-state or --dump-state"),
            (self.data_dir and (self.state or self.load_state), "--dir and --state or --load-state"),
            (len(self.fork_url or ()) > 1, "two values of --fork-url"),
        ):
            if clash:
                raise BadArgument(f"{names} exclude each other: omit one")
        if not self.oracle and (self.source or self.oracle_host or self.oracle_roots):
            raise BadArgument("--source, --oracle-host and --oracle-roots need a panel: add --oracle")
        if self.order != "fees":
            raise BadArgument("the mempool orders transactions by their fees only: omit --order")
        if self.fork_header and not self.fork_url:
            raise BadArgument("--fork-header needs the node that gets it: add --fork-url")
        if self.fork_transaction_hash is not None and not re.fullmatch(
            "0x[0-9a-fA-F]{64}", self.fork_transaction_hash
        ):
            raise BadArgument("--fork-transaction-hash must be 0x and 64 hexadecimal digits")

    def node_config(self) -> DevConfig:
        """Return the chain's settings."""
        code_bytes = CODE_BYTES_MAX if self.disable_code_size_limit else self.code_size_limit
        lifts_gas = (code_bytes is not None or self.disable_block_gas_limit) and not self.enable_tx_gas_limit
        transaction = self.fork_transaction_hash
        hosts = self.oracle_host or []
        return DevConfig(
            data_dir=self.data_dir,
            accounts=self.accounts,
            block_time_seconds=self.block_time,
            chain_id=self.chain_id,
            gas_limit=MAX_GAS_LIMIT if self.disable_block_gas_limit else self.gas_limit,
            simulated_enclaves=self.simulated_enclaves,
            mnemonic=self.mnemonic or DEV_MNEMONIC,
            automine=not self.no_mining,
            fork_url=self.fork_url[0] if self.fork_url else None,
            fork_block_number=self.fork_block_number,
            fork_cache=not self.no_fork_cache,
            fork_transaction_hash=bytes.fromhex(transaction[2:]) if transaction else None,
            fork_headers=dict(map(_header, self.fork_header or ())),
            fork_wait_seconds=self.timeout,
            balance=self.balance,
            timestamp=self.timestamp,
            hardfork=self.hardfork and self.hardfork.lower().replace("latest", "osaka"),
            rules=DevRules(
                code_size_limit=code_bytes, unlimited_transaction_gas=lifts_gas, base_fee=self.base_fee
            ),
            gas_price=0 if self.gas_price is None and self.no_priority_fee else self.gas_price,
            auto_impersonate=self.auto_impersonate,
            oracle=_stand_in(self.source or [], hosts, self.oracle_roots) if self.oracle else None,
        )


@command(
    app,
    examples=[
        "noria dev",
        "noria dev --port 0 --block-time 2s",
        "noria dev --dir ./chain --accounts 3",
        "noria dev --chain-id 31337",
        "noria dev --oracle --source rain.json --source damage.py:price",
        "noria dev --fork-url http://127.0.0.1:8545 --fork-block-number 12 --port 8546",
    ],
)
def dev(options: DevOptions) -> None:
    """Run a development chain with funded accounts.

    The node serves JSON-RPC over HTTP and WebSocket, and is ready when it prints `Listening on http://…`.
    Press Ctrl-C to stop it. Hardhat, viem and Foundry can use it in place of anvil.

    The default private keys are public. Use them only for development.
    """
    from noria.cli.node.dev_banner import print_ready
    from noria.operate.servers.dev import rpc_settings, serve
    from noria.operate.servers.dev_state_files import state_files

    options.check()
    load, dump = state_files(options.state, options.load_state, options.dump_state)
    with bad_argument(InvalidConfiguration, ValueError):
        configure_logging("error" if options.quiet else options.log_level)
        node = options.node_config()
        server = rpc_settings(options.host, options.port, options.cors_origin, options.allowed_host)
    on_ready = partial(print_ready, host=server.host, quiet=options.quiet)
    uvloop.run(serve(node, server, on_ready, quiet=options.quiet, load=load, dump=dump))


def _stand_in(references: list[str], hosts: list[str], roots: Path | None) -> StandInConfig:
    from noria.cli.oracle.loading import load_source
    from noria.cli.oracle.trial import install_runtime, packaged_programs
    from noria.cli.shared.output import note
    from noria.node.dev.oracle import StandInConfig
    from noria.oracle.fetching.settings import FetchSettings
    from noria.oracle.sources.trial import read_doubts

    sources = [(reference, load_source(reference)) for reference in references]
    for reference, source in sources:
        with bad_argument(ValueError, prefix=f"{reference}: "):
            source.check_public()
        install_runtime(source)
        for doubt in read_doubts(source):
            note(f"warning: {reference}: {doubt}")
    fetching = FetchSettings.from_environment(hosts=hosts, roots=roots)
    return StandInConfig(fetching, sources, packaged_programs())


def _header(text: str) -> tuple[str, str]:
    found = re.fullmatch(r"([\w-]+): *([ -~]*)", text.strip(), re.ASCII)
    if found is None:
        raise BadArgument("--fork-header must look like 'Name: value'")
    return found[1], found[2]
