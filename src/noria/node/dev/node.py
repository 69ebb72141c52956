"""The development node: an execution chain with funded accounts and no consensus."""

from __future__ import annotations

import asyncio
import dataclasses
import shutil
import tempfile
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final, Self

import msgspec
import structlog

from noria._core import DevEngine, Engine
from noria.execution.accounts import DEV_ACCOUNTS, DEV_MNEMONIC, MAX_DEV_ACCOUNTS, DevAccount, dev_accounts
from noria.execution.dev.chain import DevChain
from noria.execution.dev.contracts import well_known_accounts, well_known_contracts
from noria.execution.dev.rules import DevRules
from noria.execution.mempool.rules import MempoolLimits
from noria.execution.spec.chain_spec import DEV_BALANCE, MIN_GAS_LIMIT, ChainSpec, GenesisAccount, dev_spec
from noria.execution.spec.forks import ENCLAVES, FORKS_AT_GENESIS, HARDFORKS, PARENT_GAS_LIMIT_MIN
from noria.execution.spec.hub_parameters import LOCAL_HUB, MAIN_HUB, HubParameters
from noria.execution.spec.oracle_parameters import LOCAL_ORACLE, MAIN_ORACLE
from noria.node.dev.folder import settle_rules
from noria.node.dev.forking.forked_state import ForkedState
from noria.node.dev.forking.upstream import WAIT_SECONDS, UpstreamNode, split_block
from noria.node.errors import ChainMismatch, InvalidConfiguration
from noria.node.storage.data_dir import save_spec, saved_spec, store_path
from noria.primitives.hexes import format_data
from noria.primitives.types import Wei

if TYPE_CHECKING:
    from noria.node.dev.oracle import StandIn, StandInConfig

BLOCK_TIME_MAX_SECONDS: Final = 86_400
_FORK_WITH_FOLDER: Final = "a fork cannot be stored: omit --dir, and save its changes with anvil_dumpState"
_FORK_WITH_ORACLE: Final = "the stand-in for the panel needs a chain of its own: omit --oracle to fork"

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class DevConfig:
    """The settings of a development node.

    Attributes
    ----------
    data_dir
        The chain's folder, created if missing. The node resumes an existing chain. ``None`` selects a
        temporary folder that is removed when the node stops.
    accounts
        Number of funded accounts, derived from ``mnemonic``.
    mnemonic
        The BIP-39 phrase that the account keys derive from.
    block_time_seconds
        Interval between blocks, at most one day. ``None`` produces a block as soon as a transaction is
        pending.
    automine
        If ``False`` and no block time is set, produce blocks only on demand (``evm_mine``).
    chain_id, gas_limit, balance, timestamp, hardfork
        Values for a new chain, by default 5132114, 36,000,000, 10,000 NOR for each account, the present and
        Osaka. For an existing chain they must be ``None`` or match it.
    rules
        The deviations of a new chain from a network's rules. An existing chain keeps its own.
    gas_price
        The price that the node suggests in wei per gas, unless the base fee is higher.
    auto_impersonate
        Whether every address can send without its key.
    simulated_enclaves
        Whether a new chain trusts the test root instead of Intel's. An existing chain keeps its root.
    mempool
        Mempool limits. ``None`` selects the defaults for a development chain.
    hub
        The periods and limits of a new chain's children. A gas limit below 2**24 allows no children.
    fork_url
        The JSON-RPC URL of a node whose state the chain starts with. Chain id and gas limit then default to
        that chain's. A fork has no `data_dir`.
    fork_block_number
        The block to fork; by default the newest, or the one after an ``@`` at the end of the URL. A negative
        number counts back from the newest.
    fork_transaction_hash
        Fork the state after this transaction instead.
    fork_headers, fork_wait_seconds
        HTTP headers for the server of `fork_url`, and the longest wait for one answer.
    fork_cache
        Whether to keep the fetched state of `fork_block_number` on disk.
    oracle
        The settings of the stand-in for the oracle's panel. With ``None`` the chain has no panel.
    """

    data_dir: Path | None = None
    accounts: int = DEV_ACCOUNTS
    mnemonic: str = field(default=DEV_MNEMONIC, repr=False)
    block_time_seconds: float | None = None
    automine: bool = True
    chain_id: int | None = None
    gas_limit: int | None = None
    simulated_enclaves: bool = False
    mempool: MempoolLimits | None = None
    hub: HubParameters = LOCAL_HUB
    fork_url: str | None = field(default=None, repr=False)
    fork_block_number: int | None = None
    fork_cache: bool = True
    fork_transaction_hash: bytes | None = None
    fork_headers: Mapping[str, str] | None = field(default=None, repr=False)
    fork_wait_seconds: float = WAIT_SECONDS
    balance: int | None = None
    timestamp: int | None = None
    hardfork: str | None = None
    rules: DevRules = field(default_factory=DevRules)
    gas_price: int | None = None
    auto_impersonate: bool = False
    oracle: StandInConfig | None = None

    def __post_init__(self) -> None:
        """Raise `InvalidConfiguration` if a value is out of bounds."""
        if not 0 <= self.accounts <= MAX_DEV_ACCOUNTS:
            raise InvalidConfiguration(
                f"the number of accounts must be 0 to {MAX_DEV_ACCOUNTS}, not {self.accounts}"
            )
        period = self.block_time_seconds
        if period is not None and not 0 < period <= BLOCK_TIME_MAX_SECONDS:
            raise InvalidConfiguration(
                f"block time {period:g} s is out of bounds: more than 0, at most {BLOCK_TIME_MAX_SECONDS} s"
            )
        if self.hardfork not in (None, *HARDFORKS):
            raise InvalidConfiguration(f"no hardfork {self.hardfork!r} here: use {', '.join(HARDFORKS)}")
        if self.fork_url is not None and self.timestamp is not None:
            raise InvalidConfiguration("a fork has the time of its block: omit --timestamp")
        suffix = None if self.fork_url is None else split_block(self.fork_url)[1]
        starts = {suffix, self.fork_block_number, self.fork_transaction_hash} - {None}
        if len(starts) > 1:
            raise InvalidConfiguration(
                "a fork has one start: give only URL@BLOCK, --fork-block-number or --fork-transaction-hash"
            )
        if self.fork_url is None and starts:
            raise InvalidConfiguration("a block to fork needs the node that has it: add --fork-url")
        if self.fork_url is not None and self.data_dir is not None:
            raise InvalidConfiguration(_FORK_WITH_FOLDER)
        if self.fork_url is not None and self.oracle is not None:
            raise InvalidConfiguration(_FORK_WITH_ORACLE)


class DevNode:
    """Runs a development chain and owns its engine and accounts. The caller adds the RPC server.

    Parameters
    ----------
    config
        The node's folder, accounts and mining mode.

    Attributes
    ----------
    chain, spec, data_dir
        The running chain, its specification and its folder. Available between `start` and `stop`.
    accounts
        The funded accounts and their publicly known keys.
    fork
        The forked state, if the chain has one.
    stand_in
        Answers the oracle's requests, if the configuration asks for that.
    logs_blocks
        Whether the user wants a log line for each block.

    Examples
    --------
    >>> async def run() -> None:
    ...     async with DevNode(DevConfig()) as node:
    ...         print(node.chain.head.number, node.accounts[0])
    """

    def __init__(self, config: DevConfig) -> None:
        self.config = config
        self.accounts: list[DevAccount] = dev_accounts(config.accounts, config.mnemonic)
        self.fork: ForkedState | None = None
        self.stand_in: StandIn | None = None
        self.logs_blocks = True
        self._fork_url = config.fork_url
        self._rules = config.rules
        self._resetting = asyncio.Lock()
        self._store: Path | None = None
        self._chain: DevChain | None = None
        self._engine: Engine | None = None
        self._temporary: Path | None = None
        self._data_dir: Path | None = None

    @property
    def chain(self) -> DevChain:
        """The running chain."""
        if self._chain is None:
            raise RuntimeError("the node is not running")
        return self._chain

    @property
    def spec(self) -> ChainSpec:
        """The chain's specification."""
        return self.chain.spec

    @property
    def data_dir(self) -> Path:
        """The folder of the running chain."""
        if self._data_dir is None:
            raise RuntimeError("the node is not running")
        return self._data_dir

    async def start(self) -> None:
        """Open or create the chain and start it. A failed start releases all resources.

        Raises
        ------
        NodeError
            If the folder is unusable or holds a chain that does not match the configuration.
        SpecError
            If the stored specification is damaged, or a value for a new chain is out of bounds.
        StoreError
            If the store cannot be opened; `StoreLocked` if another process uses it.
        UpstreamFailure
            If the node to fork does not supply the block.
        """
        if self._chain is not None:
            raise RuntimeError("the node is already running")
        try:
            await self._start()
        except BaseException:
            await self.stop()
            raise

    async def _start(self) -> None:
        if self.config.data_dir is None:
            self._temporary = Path(tempfile.mkdtemp(prefix="noria-dev-"))
        self._data_dir = self._temporary or self.config.data_dir
        assert self._data_dir is not None
        self._store = store_path(self._data_dir)
        if self._fork_url is None:
            spec = self._specification(self._data_dir)
            self._rules = settle_rules(self._data_dir, self.config.rules)
        else:
            url, number = _start_of(self._fork_url, self.config.fork_block_number)
            self.fork = await self._connect(url, number, self.config.fork_transaction_hash)
            self._fork_url = url
            spec = self._new_specification(self.fork)
        self._engine = await asyncio.to_thread(self._open, self._store, spec, self.fork)
        chain = DevChain(
            self._engine,
            spec,
            limits=self.config.mempool,
            automine=self.config.automine,
            block_time_seconds=self.config.block_time_seconds,
            is_durable=self._temporary is None,
            rules=self._rules,
            continues_time=self.config.timestamp is not None,
        )
        await chain.start()
        self._chain = chain
        if self.config.oracle is not None:
            from noria.node.dev.oracle import StandIn

            self.stand_in = StandIn(chain, self.config.oracle)
            await self.stand_in.prepare()
        _log.info(
            "node_started",
            chain_id=spec.chain_id,
            head=chain.head.number,
            data_dir=str(self._data_dir),
            temporary=self._temporary is not None,
        )

    async def stop(self) -> None:
        """Finish pending writes, close the store and remove the folder if it is temporary."""
        stand_in = self.stand_in
        self.stand_in = None
        if stand_in is not None:
            await stand_in.stop()
        chain = self._chain
        self._chain = None
        fork = self.fork
        self.fork = None
        if fork is not None:
            fork.close()
        if chain is not None:
            await chain.stop()
            _log.info("node_stopped", head=chain.head.number)
        engine = self._engine
        self._engine = None
        if engine is not None:
            await asyncio.to_thread(engine.close)
        temporary = self._temporary
        self._temporary = None
        if temporary is not None:
            await asyncio.to_thread(shutil.rmtree, temporary, ignore_errors=True)
        self._data_dir = None

    async def reset(self, *, fork: bool = False, url: str | None = None, number: int | None = None) -> None:
        """Start the chain again: at its genesis, or as a fork. After a failure, the old chain goes on.

        Parameters
        ----------
        fork
            Whether to fork. Without any known URL or block number, this has no effect.
        url, number
            The node and its block; by default the last node and its newest block.

        Raises
        ------
        InvalidConfiguration
            If a block but no node is known, or if a stored chain or one with a stand-in would become a fork.
        UpstreamFailure
            If the node does not supply the block.
        """
        url = (url or self._fork_url) if fork else None
        if url is None and number is not None:
            raise InvalidConfiguration("a block to fork needs the node that has it: add jsonRpcUrl")
        if url is not None and self._temporary is None:
            raise InvalidConfiguration(_FORK_WITH_FOLDER)
        if url is not None and self.stand_in is not None:
            raise InvalidConfiguration(_FORK_WITH_ORACLE)
        if url is not None:
            url, number = _start_of(url, number)
        # A request that times out must not leave the engine and the fork out of step.
        await asyncio.shield(self._reset(url, number))

    async def _reset(self, url: str | None, number: int | None) -> None:
        async with self._resetting:
            if url is None and self.fork is None:
                await self.chain.reset()
                if self.stand_in is not None:
                    self.stand_in.chosen.clear()
                    await self.stand_in.prepare()
                return
            store = Path(tempfile.mkdtemp(prefix="store-", dir=self._temporary))
            fork = None
            try:
                fork = None if url is None else await self._connect(url, number)
                spec = self._new_specification(fork)
                await self.chain.reset((await asyncio.to_thread(self._open, store, spec, fork), spec))
                assert self._store is not None
                store, self._store, fork, self.fork = self._store, store, self.fork, fork
                self._fork_url = url or self._fork_url
            finally:
                # These are now the old chain's, unless the reset has failed.
                if fork is not None:
                    fork.close()
                await asyncio.to_thread(shutil.rmtree, store, ignore_errors=True)

    async def set_fork_url(self, url: str) -> None:
        """Fetch the forked state from another node, and use that node for later resets.

        Raises
        ------
        UpstreamFailure
            If the URL is invalid, or the node lacks the forked block.
        """
        node = self._upstream(url)
        if self.fork is not None:
            await asyncio.to_thread(self.fork.use, node)
        self._fork_url = url

    def _upstream(self, url: str) -> UpstreamNode:
        config = self.config
        # Any client can choose a URL, and the headers may hold a key.
        is_own = config.fork_url is not None and (
            UpstreamNode(url).origin == UpstreamNode(split_block(config.fork_url)[0]).origin
        )
        headers = config.fork_headers if is_own else None
        return UpstreamNode(url, wait_seconds=config.fork_wait_seconds, headers=headers)

    async def _connect(self, url: str, number: int | None, transaction: bytes | None = None) -> ForkedState:
        fork = await asyncio.to_thread(
            ForkedState, self._upstream(url), number, cache=self.config.fork_cache, transaction=transaction
        )
        if fork.is_arbitrum:
            _log.warning(
                "fork_differs_from_arbitrum",
                reason="of its precompiles only ArbSys.arbBlockNumber works; BLOCKHASH and gas costs differ",
            )
        return fork

    async def __aenter__(self) -> Self:
        """Start the node."""
        await self.start()
        return self

    async def __aexit__(self, *exception: object) -> None:
        """Stop the node."""
        await self.stop()

    def _open(self, store: Path, spec: ChainSpec, fork: ForkedState | None) -> Engine:
        if fork is None:
            # A temporary store does not need to survive a power cut.
            return Engine(
                str(store), self._rules.engine_json(spec.engine_json()), sync=self._temporary is None
            )
        engine = Engine(
            str(store), self._rules.engine_json(fork.engine_json(spec)), sync=False, upstream=fork
        )
        try:
            if fork.replay is not None:
                fork.replay.run(engine)
            head = engine.head.hash
            # On public chains, thieves have delegated these accounts to code that takes all their money.
            edits = {
                format_data(account.address): {
                    "balance": hex(spec.alloc[account.address].balance),
                    "code": "0x",
                }
                for account in self.accounts
            }
            for address, code in well_known_contracts().items():
                if not engine.code(head, address):
                    edits[format_data(address)] = {"nonce": "0x1", "code": format_data(code)}
            DevEngine(engine).edit_state(head, msgspec.json.encode(edits))
        except BaseException:
            engine.close()
            raise
        return engine

    def _specification(self, data_dir: Path) -> ChainSpec:
        existing = saved_spec(data_dir)
        if existing is None:
            existing = save_spec(data_dir, self._new_specification())
        self._check_match(data_dir, existing)
        return existing

    def _new_specification(self, fork: ForkedState | None = None) -> ChainSpec:
        config = self.config
        spec = dev_spec([], int(time.time()) if config.timestamp is None else config.timestamp)
        funds = GenesisAccount(balance=DEV_BALANCE if config.balance is None else Wei(config.balance))
        chain_id = config.chain_id
        gas_limit = config.gas_limit
        if fork is not None:
            spec = dataclasses.replace(spec, timestamp=fork.block.timestamp)
            chain_id = chain_id or fork.block.chain_id
            gas_limit = gas_limit or max(fork.block.gas_limit, MIN_GAS_LIMIT)
        contracts = well_known_accounts()
        fits_proofs = gas_limit is None or gas_limit >= PARENT_GAS_LIMIT_MIN
        return dataclasses.replace(
            spec,
            alloc={**{account.address: funds for account in self.accounts}, **contracts},
            hardforks=spec.hardforks[: HARDFORKS.index(config.hardfork or HARDFORKS[-1]) + 1],
            chain_id=spec.chain_id if chain_id is None else chain_id,
            gas_limit=spec.gas_limit if gas_limit is None else gas_limit,
            forks=FORKS_AT_GENESIS if fits_proofs else ((ENCLAVES, 0),),
            hub=self.config.hub if fits_proofs else MAIN_HUB,
            oracle=LOCAL_ORACLE if fits_proofs else MAIN_ORACLE,
            simulated_enclaves=self.config.simulated_enclaves,
        )

    def _check_match(self, data_dir: Path, spec: ChainSpec) -> None:
        config = self.config
        funds = spec.alloc.get(self.accounts[0].address) if self.accounts else None
        for name, wanted, found in (
            ("chain id", config.chain_id, spec.chain_id),
            ("gas limit", config.gas_limit, spec.gas_limit),
            ("genesis time", config.timestamp, spec.timestamp),
            ("hardfork", config.hardfork, spec.hardforks[-1][0]),
            ("balances in wei of", config.balance, config.balance if funds is None else funds.balance),
        ):
            if wanted is not None and wanted != found:
                raise ChainMismatch(
                    f"{data_dir} holds a chain with {name} {found}, not {wanted}: "
                    "use its value or another directory"
                )
        if config.simulated_enclaves and not spec.simulated_enclaves:
            raise ChainMismatch(
                f"{data_dir} holds a chain without simulated enclaves: "
                "omit --simulated-enclaves or use another directory"
            )
        unknown = [account for account in self.accounts if account.address not in spec.alloc]
        if unknown:
            raise ChainMismatch(
                f"{data_dir} holds a chain without genesis funds for {len(unknown)} of these "
                f"{len(self.accounts)} accounts: use its original accounts or another directory"
            )


def _start_of(url: str, number: int | None) -> tuple[str, int | None]:
    """Return the URL without its ``@BLOCK``, and the block to fork."""
    url, suffix = split_block(url)
    if None not in (suffix, number) and suffix != number:
        raise InvalidConfiguration(f"the URL names block {suffix}, not {number}: give only one of them")
    return url, number if suffix is None else suffix
