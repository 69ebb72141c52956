"""What is in the stored data of a release, as today's code reads it: one function for each format.

``make_stored.py`` runs the same functions with the released code, and writes their answers to
``stored.json``.
"""

from __future__ import annotations

import asyncio
import json
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, cast

from noria._core import Engine
from noria.account.wallet import open_wallet
from noria.bindings.access import ChainAccess
from noria.bindings.market import views as contracts
from noria.chain.blocks.store import BlockStore
from noria.chain.certificates.work_archive import WorkArchive
from noria.chain.validator.slashing_protection import SlashingProtection
from noria.client.receipt_files import verify_receipt_file
from noria.consensus.rules import chain_rules
from noria.execution.accounts import Keystore
from noria.execution.spec.chain_spec import ChainSpec
from noria.market.miner.storage.journal import open_journal
from noria.market.requester.journal import JobJournal
from noria.network.transport import peer_id
from noria.node.config_sources import load_config
from noria.node.devnet.layout import load_network
from noria.node.storage.bls_keystore import read_keystore, read_password_file
from noria.node.storage.node_folder import NodeFolder
from noria.node.storage.verify import verify_chain
from noria.operate.miner.folder import MineFolder
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address, Hash32
from noria.work.blobs.store import BlobStore
from noria.work.folders import compiled_folder
from noria.work.guest.encoder import encode
from noria.work.runtimes import installed
from noria.work.units.ids import BlobId
from noria.work.workers import ProgramSource, UnitFuture, WorkerPool
from tests.compatibility.calls import VALUES

GAS_CAP: Final = 50_000_000
FUEL: Final = 10**12
CALLS: Final = "calls"
DEV: Final = "dev"
JOURNALS: Final = "journals"
MINER: Final = "miner"
NETWORK: Final = "network"
USER: Final = "user"
PASSWORD: Final = "a password"
"""Of the keystore."""
CHAIN: Final = Hash32(b"\xc4" * 32)
MINERS: Final = (Address(b"\xa1" * 20), Address(b"\xa2" * 20))
"""Chain and miners of the journals that have no network."""


class EngineAccess:
    """Asks contracts in the state of an engine's head."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine

    async def call(self, to: Address, data: bytes) -> bytes:
        request = json.dumps({"to": "0x" + to.hex(), "data": "0x" + data.hex()}).encode()
        result = self._engine.call(self._engine.head.hash, request, gas_cap=GAS_CAP)
        assert result.status == "success", result.error
        return result.output


@contextmanager
def opened_engine(store: Path, specification: ChainSpec) -> Iterator[Engine]:
    """Open a copy of a store: the test data stays as it is."""
    with tempfile.TemporaryDirectory() as folder:
        copy = shutil.copytree(store, Path(folder) / "store")
        engine = Engine(str(copy), specification.engine_json(), sync=False)
        try:
            yield engine
        finally:
            engine.close()


def opened(accounts: Keystore, address: bytes, password: str) -> str:
    """Open a key file, and return the address of the key that was in it."""
    return PrivateKey(accounts.unlock(address, password)).address.hex()


def node_folder(stored: Path) -> NodeFolder:
    return NodeFolder(stored / NETWORK / "node-1")


def specification(stored: Path) -> Any:
    """``chain.json``: the same bytes again, and the same genesis."""
    path = stored / NETWORK / "chain.json"
    spec = ChainSpec.load(path)
    assert spec.to_json() == path.read_bytes()
    with tempfile.TemporaryDirectory() as folder:
        engine = Engine(folder, spec.engine_json(), sync=False)
        genesis = engine.genesis_hash.hex()
        engine.close()
    return {"name": spec.name, "chain_id": spec.chain_id, "origin": spec.origin.hex(), "genesis": genesis}


def network(stored: Path) -> Any:
    """``network.json`` and the settings of a node."""
    found = load_network(stored / NETWORK)
    node = found.nodes[0]
    config, _ = load_config(found.config(node), {}, {})
    return {
        "nodes": [[node.name, node.peer_id, node.address, node.p2p_port] for node in found.nodes],
        "listen": list(config.listen),
        "bootstrap": list(config.bootstrap),
        "rpc_port": config.rpc_port,
        "miner": config.miner_address,
        "workers": config.job_workers,
    }


def keys(stored: Path) -> Any:
    """The keys of a node: of its peer, its account, and its signatures."""
    found = load_network(stored / NETWORK)
    node = found.nodes[0]
    password = read_password_file(found.folder / "password")
    accounts = Keystore(found.folder / "accounts")
    return {
        "peer": peer_id(NodeFolder(found.node_folder(node)).seed()),
        "bls": read_keystore(found.folder / f"{node.name}.key.json", password).public_key.hex(),
        "accounts": [opened(accounts, each.address, password) for each in accounts.list()],
    }


def state(stored: Path) -> Any:
    """The engine's store: blocks, balances, jobs and programs in the contracts."""
    spec = ChainSpec.load(stored / NETWORK / "chain.json")

    async def read(access: ChainAccess) -> dict[str, Any]:
        count = await contracts.read_job_count(access)
        jobs = {}
        for number in range(1, count + 1):
            job = await contracts.read_job(access, number)
            assert job is not None
            assignments = await contracts.read_assignments(access, number)
            jobs[str(number)] = {
                "state": job.state.name,
                "requester": job.requester.hex(),
                "free": job.free,
                "places": [
                    [assignment.miner.hex(), assignment.committed, assignment.next_index]
                    for assignment in assignments
                ],
            }
        terms = [await contracts.read_miner_terms(access, miner.address) for miner in spec.miners]
        return {"jobs": jobs, "bonds": [each.bond for each in terms if each is not None]}

    with opened_engine(node_folder(stored).engine, spec) as engine:
        head = engine.head
        wallet = open_wallet(stored / USER / "wallet", create=False).address
        transactions = [
            transaction.hex()
            for number in range(1, head.number + 1)
            for transaction in engine.transaction_hashes(engine.canonical_hash(number) or b"") or ()
        ]
        account = engine.account(head.hash, wallet)
        return {
            "head": [head.number, head.hash.hex(), head.state_root.hex()],
            "transactions": transactions,
            "wallet": [account.nonce, account.balance],
            **asyncio.run(read(cast(ChainAccess, EngineAccess(engine)))),
        }


def blocks(stored: Path) -> Any:
    """The store of blocks: every block is judged and executed again, and every work proof is run again."""
    folder = node_folder(stored)

    async def verified() -> list[list[object]]:
        return [
            [found.stored.height, found.stored.root.hex(), found.state_root.hex(), found.outcome is not None]
            async for found in verify_chain(folder.path)
        ]

    spec = folder.specification(None)
    store = BlockStore(folder.blocks, _genesis_root(stored), read_only=True)
    try:
        finals = [[checkpoint.epoch, checkpoint.root.hex()] for checkpoint in store.final_checkpoints()]
    finally:
        store.close()
    return {"chain": spec.name, "finals": finals, "blocks": asyncio.run(verified())}


def signing_journal(stored: Path) -> Any:
    """What the miner has signed: it must sign nothing that contradicts it."""
    miner = load_network(stored / NETWORK).nodes[0].address
    journal = SlashingProtection(
        node_folder(stored).journal, _genesis_root(stored), Address(bytes.fromhex(miner.removeprefix("0x")))
    )
    vote = journal.last_vote
    assert vote is not None
    return {
        "proposed_slot": journal.record.proposed_slot,
        "source_epoch": journal.record.source_epoch,
        "first_vote_epoch": journal.first_vote_epoch,
        "target": [vote.vote.target.epoch, vote.vote.target.root.hex()],
    }


def miner_journal(stored: Path) -> Any:
    """What the miner has earned: a job that is over."""
    miner = load_network(stored / NETWORK).nodes[0].address
    path = node_folder(stored).jobs / "journal.sqlite"
    return _miner_journal(path, _genesis_root(stored), bytes.fromhex(miner.removeprefix("0x")))


def unpaid_work(stored: Path) -> Any:
    """The journal of a miner that was stopped in the middle of a job."""
    return _miner_journal(stored / JOURNALS / "miner.sqlite", CHAIN, MINERS[0])


def _miner_journal(path: Path, genesis_root: Hash32, miner: bytes) -> Any:
    async def read(path: Path) -> dict[str, Any]:
        journal = await open_journal(path, genesis_root, miner)
        try:
            assignments = await journal.assignments(limit=100)
            return {
                "totals": await journal.totals(),
                "places": [
                    [
                        *(each.job, each.k, each.state, each.price, each.earned, each.paid, each.next_index),
                        *(each.voucher_total, each.voucher_signature.hex(), each.spent.encode().hex()),
                    ]
                    for each in assignments
                ],
                "receipts": [
                    [receipt.index, receipt.unit.hex(), receipt.fuel, receipt.signature.hex()]
                    for each in assignments
                    for receipt in await journal.receipts(each.id, 0, 100)
                ],
                "results": [
                    [receipt.index, (receipt.output or b"").hex(), receipt.log.hex(), receipt.nonce.hex()]
                    for each in assignments
                    for receipt in await journal.unacknowledged(each.id)
                ],
                "batches": [
                    [batch.root.hex(), batch.first_index, batch.count, batch.approval.hex(), batch.fixed]
                    for each in assignments
                    for batch in await journal.batches(each.id)
                ],
            }
        finally:
            await journal.close()

    with tempfile.TemporaryDirectory() as folder:
        return asyncio.run(read(Path(shutil.copy(path, folder))))


def blobs(stored: Path) -> Any:
    """The index of blobs, and the blobs themselves."""
    with tempfile.TemporaryDirectory() as folder:
        copy = shutil.copytree(node_folder(stored).jobs / "blobs", Path(folder) / "blobs")
        names = sorted(path.parent.name + path.name for path in (copy / "blobs").glob("*/*"))
        with BlobStore(copy) as store:
            usage = store.usage()
            found = {name: len(store.get(BlobId(Hash32(bytes.fromhex(name))))) for name in names}
        return {"stored": usage.stored_bytes, "blobs": found}


def credited_work(stored: Path) -> Any:
    """The batches that the miner's blocks show, each with a proof of its first unit."""
    with tempfile.TemporaryDirectory() as folder:
        work = WorkArchive(Path(shutil.copytree(node_folder(stored).work, Path(folder) / "work")))
        shown = {}
        for root in sorted(work.roots()):
            certificate, data = work.certificate(root, 0)
            shown[root.hex()] = [certificate.proof.receipt.unit_id.hex(), len(data)]
        return shown


def jobs(stored: Path) -> Any:
    """The requester's journal, with a job that is over."""
    return _requester_journal(stored / USER / "jobs.sqlite")


def interrupted_jobs(stored: Path) -> Any:
    """The journal of a requester whose programs were killed: their jobs must be ended."""
    return _requester_journal(stored / JOURNALS / "jobs.sqlite")


def _requester_journal(path: Path) -> Any:
    with tempfile.TemporaryDirectory() as folder:
        journal = JobJournal(Path(shutil.copy(path, folder)))
        try:
            found = journal.jobs()
            return {
                "jobs": [
                    [job.id, job.number, job.title, job.state, job.budget, job.session_key.hex(), job.created]
                    for job in found
                ],
                "spent": [json.loads(job.view)["spent"] for job in found if job.view is not None],
                "receipts": [
                    [
                        each.k,
                        each.index,
                        each.unit.hex(),
                        each.receipt.hex(),
                        each.signature.hex(),
                        each.price,
                    ]
                    for job in found
                    for each in journal.receipts(job.id)
                ],
                "openings": [[job.opening_nonce, job.opening_block, job.wants_close] for job in found],
                "left": sorted(job.id for job in journal.leftovers(CHAIN)),
                "bans": [[miner.hex(), ban.reason] for miner, ban in journal.bans(CHAIN).items()],
            }
        finally:
            journal.close()


def wallet(stored: Path) -> Any:
    """The user's wallet and the keystore of ``noria account``."""
    accounts = Keystore(stored / USER / "keystore")
    return {
        "wallet": open_wallet(stored / USER / "wallet", create=False).address.hex(),
        "accounts": [opened(accounts, each.address, PASSWORD) for each in accounts.list()],
    }


def receipts(stored: Path) -> Any:
    """Receipt files, which prove calls without a node."""
    return {
        path.name: [
            file.function,
            file.job,
            file.fuel,
            file.output_id.hex(),
            [replica.miner.hex() for replica in file.replicas],
        ]
        for path in sorted((stored / USER / "receipts").iterdir())
        for file in [verify_receipt_file(path)]
    }


def miner_folder(stored: Path) -> Any:
    """The folder of ``noria mine``: keys, and how the network is reached."""
    with tempfile.TemporaryDirectory() as folder:
        copy = shutil.copytree(stored / MINER, Path(folder) / "miner")
        with MineFolder(copy) as found:
            identity, settings = found.identity(), found.settings()
    assert not identity.is_new
    return {
        "account": identity.account.address.hex(),
        "bls": identity.key.public_key.hex(),
        "chain": settings.chain,
        "bootstrap": list(settings.bootstrap),
    }


def functions(stored: Path) -> Any:
    """Calls that the release has captured: they burn the same fuel, and leave the same bytes."""
    runtime = installed()
    program = ProgramSource(runtime.program_id, runtime.path)
    futures = {}
    with WorkerPool(1, cache=compiled_folder()) as pool:
        for archive in sorted((stored / CALLS).iterdir()):
            futures[archive.name] = pool.put(
                UnitFuture(program, archive.read_bytes(), FUEL, lambda each: each)
            )
        outcomes = {name: future.result() for name, future in futures.items()}
    return {
        name: [outcome.status.name, outcome.fuel, outcome.output.hex()] for name, outcome in outcomes.items()
    }


def values(stored: Path) -> Any:
    """The encoding of values, which is part of what a call's name is made of."""
    return {repr(value): encode(value).hex() for value in VALUES}


def development_chain(stored: Path) -> Any:
    """The folder of ``noria dev``."""
    spec = ChainSpec.load(stored / DEV / "chain.json")
    with opened_engine(NodeFolder(stored / DEV).engine, spec) as engine:
        head = engine.head
        receiver = engine.account(head.hash, b"\x11" * 20)
        return {"head": [head.number, head.hash.hex(), head.state_root.hex()], "received": receiver.balance}


def _genesis_root(stored: Path) -> Hash32:
    spec = ChainSpec.load(stored / NETWORK / "chain.json")
    with tempfile.TemporaryDirectory() as folder:
        engine = Engine(folder, spec.engine_json(), sync=False)
        header = engine.header(engine.genesis_hash)
        assert header is not None
        root = chain_rules(spec, header).genesis_root
        engine.close()
    return root


FORMATS: Final[dict[str, Callable[[Path], Any]]] = {
    function.__name__: function
    for function in (
        specification, network, keys, state, blocks, signing_journal, miner_journal, unpaid_work, blobs,
        credited_work, jobs, interrupted_jobs, wallet, receipts, miner_folder, functions, values,
        development_chain,
    )
}  # fmt: skip
