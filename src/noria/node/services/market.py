"""Starts and stops the services through which a node's miner accepts jobs."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

import structlog

from noria.bindings.access import ChainAccessError
from noria.bindings.market.views import read_rules
from noria.bindings.members import is_member
from noria.bindings.sending import TransactionSender
from noria.bindings.typed_data import Domain
from noria.chain.certificates.work_archive import WorkArchive
from noria.chain.consensus_chain import ConsensusChain
from noria.consensus.parameters import weight_rules
from noria.execution.accounts import AccountError, Keystore
from noria.execution.chain import ExecutionChain
from noria.execution.spec.forks import SCIENCE
from noria.execution.spec.upgrades import LOCAL_KINDS
from noria.inference.models.offers import OfferedModels
from noria.inference.models.store import ModelStore
from noria.market.miner.context import MinerContext
from noria.market.miner.contract_client import MinerContracts
from noria.market.miner.grants import AccountTest, Grants
from noria.market.miner.pause import Pause
from noria.market.miner.payment.batch_archive import BatchArchive
from noria.market.miner.payment.batching import GROUP_STEADY_SECONDS, interval_seconds
from noria.market.miner.payment.refunds import RefundDuty
from noria.market.miner.runtimes import RuntimeOffers
from noria.market.miner.service import MinerService
from noria.market.miner.storage.journal import open_journal
from noria.market.miner.storage.uploads import UploadStore
from noria.market.miner.units import ReceiptSigner
from noria.market.protocol import work_protocol
from noria.market.requester.program_download import download_program
from noria.node.config import NodeConfig
from noria.node.errors import InvalidConfiguration
from noria.node.group.ports import machine_name
from noria.node.programs.on_request import RuntimePreparer, settle_consent
from noria.node.services.block_income import follow_blocks
from noria.node.storage.bls_keystore import read_password_file
from noria.primitives.addresses import parse_address
from noria.primitives.errors import Error
from noria.primitives.hashes import blake3
from noria.primitives.keys import PrivateKey
from noria.primitives.machine.keep_awake import SleepInhibitor
from noria.primitives.types import Address, Hash32
from noria.work import runtimes
from noria.work.units.ids import ProgramId
from noria.work.units.receipts import WeightRules
from noria.work.workers import WorkerPool

if TYPE_CHECKING:
    from noria.node.full import FullNode

SECRET_TAG: Final = b"noria/nonces/1"
MARGIN_EPOCHS: Final = 4
"""Epochs to keep a batch beyond the credit window, because draws use older snapshots."""

_log = structlog.get_logger(__name__)


def account_key(config: NodeConfig) -> PrivateKey | None:
    """Decrypt the miner's account key. Return `None` if the node accepts no jobs.

    Raises
    ------
    InvalidConfiguration
        If the key is missing or cannot be decrypted.
    """
    return unlock_account(config) if config.takes_jobs else None


def unlock_account(config: NodeConfig) -> PrivateKey:
    """Decrypt the key in ``miner_account_keystore``, or raise `InvalidConfiguration`."""
    assert config.miner_account_keystore is not None
    assert config.password_file is not None
    assert config.miner_address is not None
    address = parse_address(config.miner_address)
    try:
        keystore = Keystore(config.miner_account_keystore)
        return PrivateKey(keystore.unlock(address, read_password_file(config.password_file)))
    except AccountError as error:
        raise InvalidConfiguration(f"miner_account_keystore: {error}") from None


async def start_market(
    node: FullNode, key: PrivateKey, sender: TransactionSender, work: WorkArchive
) -> MinerService | None:
    """Start the miner's side of the market. Closing the node's ``signers`` stops it.

    Jobs have their own worker pool: a running unit is never preempted, and a certificate check must not wait
    minutes behind one. Both pools share compiled code, so the extra processes cost little.

    Returns
    -------
    MinerService or None
        `None` if the chain has no market.

    Raises
    ------
    MinerJournalError, BlobStoreError
        If the miner's files are unusable.
    """
    config = node.config
    folder = node.folder
    chain = node.chain
    access = node.access
    rules = chain.rules
    stack = node.signers
    try:
        market_rules = await read_rules(access)
    except ChainAccessError as error:
        _log.warning("market_missing", reason=str(error))
        return None
    offers = _runtime_offers(node)
    stack.push_async_callback(offers.close)
    journal = await open_journal(folder.job_journal, rules.genesis_root, key.address)
    stack.push_async_callback(journal.close)
    uploads = await asyncio.to_thread(
        UploadStore,
        folder.jobs,
        quota_bytes=config.job_storage_mb << 20,
        pinned=node.programs,
        program_bytes_max=rules.parameters.program_bytes_max,
    )
    stack.callback(uploads.close)
    share = config.share()
    workers = share.cores(config.job_workers)
    if workers < config.job_workers:
        node.progress(
            f"--memory allows one core per GiB, so jobs get {workers} of {config.job_workers} cores"
        )
    pool = await asyncio.to_thread(WorkerPool, workers, cache=node.cache, niceness=share.niceness)
    stack.push_async_callback(asyncio.to_thread, pool.close, cancel_queued=True, stop_running=True)
    signing = ReceiptSigner(
        rules.genesis_root, key, blake3(SECRET_TAG + key.secret), partial(job_weight_rules, chain.execution)
    )
    models = OfferedModels(
        ModelStore(config.models),
        share.memory_bytes,
        node.transport if config.install_models else None,
        workers=workers,
    )
    stack.push_async_callback(models.close)
    pause = Pause(folder.path)
    if share.availability.is_limited:
        until = await share.availability.rest()
        pause.set_rest(until)
        node.spawn_signer("rest", pause.follow(share.availability, until))
    if config.agents is not None:
        from noria.node.services.fleet import FleetService

        node.fleet = FleetService(node, key.address, pool, workers, models, pause)
        await node.fleet.start()
    grants = None
    if not node.spec.is_public:
        grants = Grants(access, journal, partial(gets_logs, node), own=key.address)
        await grants.open()
    native = keeper = None
    if config.native:
        from noria.node.services.native import start_native

        native, keeper = await start_native(node, journal, workers, grants)
    context = MinerContext(
        access=access,
        chain=MinerContracts(access, sender),
        journal=journal,
        uploads=uploads,
        archive=BatchArchive(journal, uploads, work, signing),
        pool=pool,
        workers=workers,
        signer=signing,
        domain=Domain(node.spec.chain_id, rules.genesis_root),
        rules=market_rules,
        pinned=frozenset(ProgramId(program) for program in node.spec.programs),
        commit_seconds=interval_seconds(rules.parameters.epoch_slots * rules.parameters.slot_seconds),
        steady_commit_seconds=GROUP_STEADY_SECONDS if node.spec.is_group else 0,
        enclave=None if node.enclave is None else node.enclave.supervisor,
        models=models,
        pause=pause,
        is_group=node.spec.is_group,
        is_member=_with_drivers(grants, partial(is_member, access)) if node.spec.is_group else None,
        is_invited=partial(_is_invited, node) if node.spec.is_group else None,
        machine_name=config.machine_name or machine_name(),
        labels=config.labels,
        cluster=None if node.fleet is None else node.fleet.pool,
        batch_cores=0 if node.fleet is None else node.fleet.batch_cores,
        agent_check=None if node.fleet is None else node.fleet.check,
        native=native,
        cores_per_member=config.cores_per_member or None,
        is_owner=_with_drivers(grants, partial(is_owner, node)),
        grants=grants,
        gets_logs=_with_drivers(grants, partial(gets_logs, node)),
        is_halted=node.follower.is_holding,
        runtimes=offers,
    )
    service = MinerService(
        context,
        node.transport,
        work_protocol(rules.genesis_root).name,
        roots_in_window=lambda: batches_in_window(chain, key.address),
    )
    await service.start()
    stack.push_async_callback(service.stop)
    stack.push_async_callback(service.commit_before_stop)
    if keeper is not None:
        # No sooner, because the service's start pins the files of the stored orders.
        node.spawn_signer("native-storage", keeper.run())
    refunds = RefundDuty(access, sender, market_rules)
    node.spawn_signer("market-duties", follow_blocks(chain, journal, key.address), refunds.run())
    if config.keep_awake:
        _keep_awake(node, service)
    return service


def _with_drivers(grants: Grants | None, test: AccountTest) -> AccountTest:
    """Return a test that judges a driver's account by its owner."""
    return test if grants is None else partial(grants.resolve, test)


def _keep_awake(node: FullNode, service: MinerService) -> None:
    def is_busy() -> bool:
        # A resumable call that has outlived its job counts only in the load.
        is_working = bool(service.status().running or (service.native and service.native.load))
        # The job may close while the machine sleeps.
        return is_working or service.defers_pay

    node.inhibitor = SleepInhibitor(
        is_busy, lambda problem: _log.warning("keep_awake_refused", reason=problem)
    )
    node.spawn_signer("keep-awake", node.inhibitor.run())


def _runtime_offers(node: FullNode) -> RuntimeOffers:
    preparer = RuntimePreparer(
        name=runtimes.SCIENCE,
        cache=node.cache,
        programs=node.programs,
        download=partial(download_program, node.access),
        may_install=settle_consent(node.folder.jobs, node.config.install_runtimes),
        memory_bytes=node.config.job_memory_mb << 20 or None,
        tell_owner=node.progress,
    )
    return RuntimeOffers({runtimes.pinned(preparer.name).program_id: preparer.prepare})


async def is_owner(node: FullNode, account: Address) -> bool:
    """Return whether an account's jobs come first. The wallet may be younger than the node."""
    if account in map(parse_address, node.config.owners):
        return True
    with suppress(OSError, Error):
        return account == await asyncio.to_thread(node.own_wallet)
    return False


async def _is_invited(node: FullNode, account: Address) -> bool:
    # An invitation without the native tier gives only money, and no membership.
    return await node.access.balance(account) > 0 or await is_member(node.access, account)


async def gets_logs(node: FullNode, account: Address) -> bool:
    """Return whether the miner trusts a requester with the logs of unpaid units."""
    if node.spec.extra_data in LOCAL_KINDS:
        # Anybody can take a local network's money from its development accounts.
        return True
    if node.config.native_for:
        return account in map(parse_address, node.config.native_for)
    # Strangers' miners have no reason to trust a public network's founders, or those whom one of them admits.
    return not node.spec.is_public and await is_member(node.access, account)


def job_weight_rules(execution: ExecutionChain, opened_block: int) -> WeightRules:
    """Return the weight rules of the block that opened a job, or the original ones if it is gone.

    The requester of an earlier job may not know of a fork, and would ban a miner that applied it.
    """
    engine = execution.engine
    spec = execution.spec
    payload = engine.canonical_hash(opened_block)
    header = None if payload is None else engine.header(payload)
    opened_seconds = spec.timestamp if header is None else header.timestamp
    return weight_rules(spec.parameters, large_inputs=spec.is_active(SCIENCE, opened_seconds))


def batches_in_window(chain: ConsensusChain, miner: Address) -> set[Hash32] | None:
    """Return the roots of a miner's credited batches within the window, or `None` if unknown.

    Reads the contracts' ledger, newest credit first.
    """
    view = chain.tree.view(chain.head.root)
    parameters = chain.rules.parameters
    status = chain.status
    # The ledger of a node that is catching up lacks the newest batches.
    if view is None or status.slot - status.head_slot > parameters.epoch_slots:
        return None
    oldest = status.epoch - parameters.window_epochs - MARGIN_EPOCHS
    found: set[Hash32] = set()
    for entry in reversed(view.state.credits(miner)):
        if entry.epoch < oldest:
            break
        found.add(entry.batch_root)
    return found
