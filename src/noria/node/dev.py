"""The development node: an execution chain with funded accounts and no consensus."""

from __future__ import annotations

import asyncio
import dataclasses
import shutil
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Self

import structlog

from noria._core import Engine
from noria.execution.accounts import DEV_ACCOUNTS, DEV_MNEMONIC, MAX_DEV_ACCOUNTS, DevAccount, dev_accounts
from noria.execution.dev_chain import DevChain
from noria.execution.forks import ENCLAVES, FORKS_AT_GENESIS, PARENT_GAS_LIMIT_MIN
from noria.execution.hub_parameters import LOCAL_HUB, MAIN_HUB, HubParameters
from noria.execution.mempool import MempoolLimits
from noria.execution.oracle_parameters import LOCAL_ORACLE, MAIN_ORACLE
from noria.execution.spec import ChainSpec, dev_spec
from noria.node.data_dir import save_spec, saved_spec, store_path
from noria.node.errors import ChainMismatch, InvalidConfiguration

BLOCK_TIME_MAX_SECONDS: Final = 86_400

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
    chain_id, gas_limit
        Values for a new chain, by default 5132114 and 36,000,000. For an existing chain they must be ``None``
        or match it.
    simulated_enclaves
        Whether a new chain trusts the test root instead of Intel's. An existing chain keeps its root.
    mempool
        Mempool limits. ``None`` selects the defaults for a development chain.
    hub
        The periods and limits of a new chain's children. A gas limit below 2**24 allows no children.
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

    Examples
    --------
    >>> async def run() -> None:
    ...     async with DevNode(DevConfig()) as node:
    ...         print(node.chain.head.number, node.accounts[0])
    """

    def __init__(self, config: DevConfig) -> None:
        self.config = config
        self.accounts: list[DevAccount] = dev_accounts(config.accounts, config.mnemonic)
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
        spec = self._specification(self._data_dir)
        self._engine = await asyncio.to_thread(self._open, self._data_dir, spec)
        chain = DevChain(
            self._engine,
            spec,
            limits=self.config.mempool,
            automine=self.config.automine,
            block_time_seconds=self.config.block_time_seconds,
        )
        await chain.start()
        self._chain = chain
        _log.info(
            "node_started",
            chain_id=spec.chain_id,
            head=chain.head.number,
            data_dir=str(self._data_dir),
            temporary=self._temporary is not None,
        )

    async def stop(self) -> None:
        """Finish pending writes, close the store and remove the folder if it is temporary."""
        chain, self._chain = self._chain, None
        if chain is not None:
            await chain.stop()
            _log.info("node_stopped", head=chain.head.number)
        engine, self._engine = self._engine, None
        if engine is not None:
            await asyncio.to_thread(engine.close)
        temporary, self._temporary = self._temporary, None
        if temporary is not None:
            await asyncio.to_thread(shutil.rmtree, temporary, ignore_errors=True)
        self._data_dir = None

    async def __aenter__(self) -> Self:
        """Start the node."""
        await self.start()
        return self

    async def __aexit__(self, *exception: object) -> None:
        """Stop the node."""
        await self.stop()

    def _open(self, data_dir: Path, spec: ChainSpec) -> Engine:
        # A temporary store does not need to survive a power cut.
        return Engine(str(store_path(data_dir)), spec.engine_json(), sync=self._temporary is None)

    def _specification(self, data_dir: Path) -> ChainSpec:
        existing = saved_spec(data_dir)
        if existing is None:
            existing = save_spec(data_dir, self._new_specification())
        self._check_match(data_dir, existing)
        return existing

    def _new_specification(self) -> ChainSpec:
        spec = dev_spec([account.address for account in self.accounts], int(time.time()))
        chain_id, gas_limit = self.config.chain_id, self.config.gas_limit
        fits_proofs = gas_limit is None or gas_limit >= PARENT_GAS_LIMIT_MIN
        return dataclasses.replace(
            spec,
            chain_id=spec.chain_id if chain_id is None else chain_id,
            gas_limit=spec.gas_limit if gas_limit is None else gas_limit,
            forks=FORKS_AT_GENESIS if fits_proofs else ((ENCLAVES, 0),),
            hub=self.config.hub if fits_proofs else MAIN_HUB,
            oracle=LOCAL_ORACLE if fits_proofs else MAIN_ORACLE,
            simulated_enclaves=self.config.simulated_enclaves,
        )

    def _check_match(self, data_dir: Path, spec: ChainSpec) -> None:
        config = self.config
        for name, wanted, found in (
            ("chain id", config.chain_id, spec.chain_id),
            ("gas limit", config.gas_limit, spec.gas_limit),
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
