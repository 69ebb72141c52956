"""``noria dev``: a single-process development chain, served over JSON-RPC."""

from __future__ import annotations

import os
import re
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer
import uvloop

from noria.cli.shared.help import examples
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
EXAMPLES: Final = examples(
    "noria dev",
    "noria dev --port 0 --block-time 2",
    "noria dev --data-dir ./chain --accounts 3",
    "noria dev --chain-id 31337",
    "noria dev --oracle --source rain.json --source damage.py:price",
    "noria dev --fork-url http://127.0.0.1:8545 --fork-block-number 12 --port 8546",
)


def dev(
    port: Annotated[
        int,
        typer.Option(
            "--port", "-p", min=0, max=65535, help="Port for HTTP and WebSocket; 0 picks a free port."
        ),
    ] = 8545,
    host: HostOption = "127.0.0.1",
    block_time: Annotated[
        float | None,
        typer.Option(
            "--block-time",
            "--blockTime",
            "-b",
            metavar="SECONDS",
            help="Produce blocks at this interval. By default, a block is produced as soon as a transaction "
            "is pending.",
        ),
    ] = None,
    no_mining: Annotated[
        bool, typer.Option("--no-mining", "--no-mine", help="Produce blocks only on request (evm_mine).")
    ] = False,
    fork_url: Annotated[
        list[str] | None,
        _fork_option(
            "--fork-url",
            "--rpc-url",
            "-f",
            metavar="URL[@BLOCK]",
            help="Start with the state of the chain behind this JSON-RPC URL, and with its chain id.",
        ),
    ] = None,
    fork_block_number: Annotated[
        int | None,
        _fork_option(
            min=-(2**62),
            max=2**62,
            help="Fork this block, and cache its state on disk. -N counts back from the newest.",
            show_default="the newest",
        ),
    ] = None,
    no_fork_cache: Annotated[
        bool,
        _fork_option(
            "--no-fork-cache",
            "--no-storage-caching",
            help="Neither read nor write the cache of the forked state.",
        ),
    ] = False,
    data_dir: Annotated[
        Path | None,
        typer.Option(help="Store the chain in this folder. By default, the chain is deleted on exit."),
    ] = None,
    accounts: Annotated[
        int,
        typer.Option(
            "--accounts", "-a", min=0, max=1000, help="Number of funded accounts.", show_default="10"
        ),
    ] = 10,
    mnemonic: Annotated[
        str | None,
        typer.Option(
            "--mnemonic",
            "-m",
            help="BIP-39 mnemonic for the accounts. Other users of this machine can see it.",
            show_default="test test … junk",
        ),
    ] = None,
    chain_id: Annotated[
        int | None,
        typer.Option(min=1, max=LARGEST_CHAIN_ID, help="EIP-155 chain id.", show_default="5132114"),
    ] = None,
    gas_limit: Annotated[
        int | None,
        typer.Option(min=1_000_000, max=2**63 - 1, help="Block gas limit.", show_default="36000000"),
    ] = None,
    simulated_enclaves: Annotated[
        bool,
        typer.Option(
            "--simulated-enclaves", help="Accept quotes of simulated enclaves instead of real ones."
        ),
    ] = False,
    cors_origin: Annotated[
        list[str] | None,
        typer.Option(
            "--cors-origin",
            "--allow-origin",
            help="Allowed CORS origin, or * for any. May be repeated.",
            metavar="ORIGIN",
        ),
    ] = None,
    allowed_host: AllowedHostOption = None,
    log_level: LogLevelOption = "info",
    quiet: Annotated[
        bool, typer.Option("--quiet", "--silent", "-q", help="Print only errors and the listening address.")
    ] = False,
    fork_transaction_hash: Annotated[
        str | None,
        _fork_option(metavar="HASH", help="Fork the state after this transaction."),
    ] = None,
    fork_header: Annotated[
        list[str] | None,
        _fork_option(
            metavar="'NAME: VALUE'",
            help="HTTP header for the forked node. May be repeated.",
        ),
    ] = None,
    timeout: Annotated[
        int,
        _fork_option(
            min=1,
            max=3_600_000,
            metavar="MILLISECONDS",
            help="Longest wait for an answer of the forked node, with retries.",
        ),
    ] = 20_000,
    balance: Annotated[
        int | None,
        typer.Option(min=0, max=2**128, metavar="NOR", help="Balance of each account.", show_default="10000"),
    ] = None,
    timestamp: Annotated[
        int | None,
        typer.Option(min=0, help="Time of the genesis block, in Unix seconds.", show_default="now"),
    ] = None,
    auto_impersonate: Annotated[
        bool,
        typer.Option("--auto-impersonate", "--auto-unlock", help="Let every address send without its key."),
    ] = False,
    load_state: Annotated[Path | None, typer.Option(help="Start with the accounts of this dump.")] = None,
    dump_state: Annotated[Path | None, typer.Option(help="Write the accounts to this file on exit.")] = None,
    state: Annotated[
        Path | None, typer.Option(help="Load this dump if it exists, and write it on exit.")
    ] = None,
    hardfork: Annotated[
        str | None,
        _rule_option(help="Ethereum's rules: cancun, prague or osaka.", show_default="osaka"),
    ] = None,
    code_size_limit: Annotated[
        int | None,
        _rule_option(
            min=1,
            max=2**30,
            metavar="BYTES",
            help="Size of the largest contract.",
            show_default="24576",
        ),
    ] = None,
    disable_code_size_limit: Annotated[
        bool,
        _rule_option("--disable-code-size-limit", help="Allow contracts of any size."),
    ] = False,
    disable_block_gas_limit: Annotated[
        bool,
        _rule_option("--disable-block-gas-limit", help="Allow blocks with any gas."),
    ] = False,
    enable_tx_gas_limit: Annotated[
        bool,
        _rule_option(
            "--enable-tx-gas-limit",
            "--tx-gas-limit",
            help="Keep Osaka's 2^24 gas for a transaction, which the last three options lift.",
        ),
    ] = False,
    base_fee: Annotated[
        int | None,
        _rule_option(
            "--base-fee",
            "--block-base-fee-per-gas",
            min=0,
            max=2**62,
            metavar="WEI",
            help="Base fee of the first block. Zero stays zero.",
        ),
    ] = None,
    gas_price: Annotated[
        int | None,
        _rule_option(
            min=0,
            max=2**62,
            metavar="WEI",
            help="Gas price to suggest, unless the base fee is higher.",
        ),
    ] = None,
    no_priority_fee: Annotated[
        bool,
        _rule_option(
            "--no-priority-fee",
            "--disable-min-priority-fee",
            help="Suggest no tip, unless --gas-price does.",
        ),
    ] = False,
    # These options of anvil ask for what the node always does.
    always: Annotated[
        bool,
        typer.Option("--steps-tracing", "--tracing", "--no-rate-limit", "--no-rpc-rate-limit", hidden=True),
    ] = False,
    order: Annotated[str, typer.Option(hidden=True)] = "fees",
    oracle: Annotated[
        bool, _oracle_option("--oracle", help="Answer the oracle's requests in place of a panel.")
    ] = False,
    source: Annotated[
        list[str] | None,
        _oracle_option(
            metavar="FILE",
            help="Publish this source or FILE.py:function, and print its name. May be repeated.",
        ),
    ] = None,
    oracle_host: Annotated[
        list[str] | None,
        _oracle_option(
            metavar="NAME=IP:PORT",
            help="Fetch a host's pages from this address, even a private one. May be repeated.",
        ),
    ] = None,
    oracle_roots: Annotated[
        Path | None, _oracle_option(metavar="FILE", help="Root certificates (PEM) for mapped hosts.")
    ] = None,
) -> None:
    """Run a development chain with funded accounts.

    The node serves JSON-RPC over HTTP and WebSocket, and is ready when it prints `Listening on http://…`.
    Press Ctrl-C to stop it. Hardhat, viem and Foundry can use it in place of anvil.

    The default private keys are public. Use them only for development.
    """
    from noria.operate.servers.dev import rpc_settings, serve

    for clash, names in (
        (no_mining and block_time is not None, "--no-mining and --block-time"),
        (disable_code_size_limit and code_size_limit, "--disable-code-size-limit and --code-size-limit"),
        (disable_block_gas_limit and gas_limit, "--disable-block-gas-limit and --gas-limit"),
        (state and (load_state or dump_state), "--state and --load-state or --dump-state"),
        (data_dir and (state or load_state), "--data-dir and --state or --load-state"),
        (len(fork_url or ()) > 1, "two values of --fork-url"),
    ):
        if clash:
            raise BadArgument(f"{names} exclude each other: omit one")
    if not oracle and (source or oracle_host or oracle_roots):
        raise BadArgument("--source, --oracle-host and --oracle-roots need a panel: add --oracle")
    if order != "fees":
        raise BadArgument("the mempool orders transactions by their fees only: omit --order")
    if fork_header and not fork_url:
        raise BadArgument("--fork-header needs the node that gets it: add --fork-url")
    if fork_transaction_hash is not None and not re.fullmatch("0x[0-9a-fA-F]{64}", fork_transaction_hash):
        raise BadArgument("--fork-transaction-hash must be 0x and 64 hexadecimal digits")
    code_size_limit = CODE_BYTES_MAX if disable_code_size_limit else code_size_limit
    lifts_gas = (code_size_limit is not None or disable_block_gas_limit) and not enable_tx_gas_limit
    dump_state = _state_file(state or dump_state)
    load_state = _state_file(state or load_state)
    if dump_state is not None and not os.access(dump_state.parent, os.W_OK):
        raise BadArgument(
            f"the state cannot be written to {dump_state}: create its folder, or choose another"
        )
    if state is not None and load_state is not None and not load_state.exists():
        load_state = None
    with bad_argument(InvalidConfiguration, ValueError):
        configure_logging("error" if quiet else log_level)
        node = DevConfig(
            data_dir=data_dir,
            accounts=accounts,
            block_time_seconds=block_time,
            chain_id=chain_id,
            gas_limit=MAX_GAS_LIMIT if disable_block_gas_limit else gas_limit,
            simulated_enclaves=simulated_enclaves,
            mnemonic=mnemonic or DEV_MNEMONIC,
            automine=not no_mining,
            fork_url=fork_url[0] if fork_url else None,
            fork_block_number=fork_block_number,
            fork_cache=not no_fork_cache,
            fork_transaction_hash=bytes.fromhex(fork_transaction_hash[2:]) if fork_transaction_hash else None,
            fork_headers=dict(map(_header, fork_header or ())),
            fork_wait_seconds=timeout / 1_000,
            balance=None if balance is None else balance * NOR,
            timestamp=timestamp,
            hardfork=hardfork and hardfork.lower().replace("latest", "osaka"),
            rules=DevRules(
                code_size_limit=code_size_limit, unlimited_transaction_gas=lifts_gas, base_fee=base_fee
            ),
            gas_price=0 if gas_price is None and no_priority_fee else gas_price,
            auto_impersonate=auto_impersonate,
            oracle=_stand_in(source or [], oracle_host or [], oracle_roots) if oracle else None,
        )
        server = rpc_settings(host, port, cors_origin, allowed_host)
    uvloop.run(serve(node, server, quiet, load_state, dump_state))


def _stand_in(references: list[str], hosts: list[str], roots: Path | None) -> StandInConfig:
    from noria.cli.oracle.loading import load_source
    from noria.cli.oracle.trial import packaged_programs
    from noria.node.dev.oracle import StandInConfig
    from noria.oracle.fetching.settings import FetchSettings
    from noria.work.runtimes import ensure_installed

    sources = [(reference, load_source(reference)) for reference in references]
    for reference, source in sources:
        with bad_argument(ValueError, prefix=f"{reference}: "):
            source.check_public()
        if source.computation is not None and source.computation.function is not None:
            ensure_installed(source.computation.runtime)
        elif source.function is not None:
            ensure_installed()
    fetching = FetchSettings.from_environment(hosts=hosts, roots=roots)
    return StandInConfig(fetching, sources, packaged_programs())


def _header(text: str) -> tuple[str, str]:
    found = re.fullmatch(r"([\w-]+): *([ -~]*)", text.strip(), re.ASCII)
    if found is None:
        raise BadArgument("--fork-header must look like 'Name: value'")
    return found[1], found[2]


def _state_file(path: Path | None) -> Path | None:
    """Return the file of a dump. As on anvil, a folder stands for its ``state.json``."""
    return path and (path / "state.json" if path.is_dir() else path).resolve()
