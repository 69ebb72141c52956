"""Creates a development network: keys, genesis work, the chain specification and a folder per node."""

from __future__ import annotations

import secrets
import shutil
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from noria.chain.certificates.work_archive import WorkArchive
from noria.chain.genesis_work import GenesisBatch
from noria.execution.accounts import Keystore, dev_accounts
from noria.execution.spec.chain_spec import DEV_CHAIN_ID, ChainSpec
from noria.execution.spec.genesis import origin_root
from noria.execution.spec.hub_parameters import LOCAL_HUB, HubParameters
from noria.execution.spec.oracle_parameters import LOCAL_ORACLE, OracleParameters
from noria.execution.spec.parameters import DEVNET, ChainParameters
from noria.network.transport import peer_id
from noria.node.devnet.founding import first_work, founding_spec, sign_genesis
from noria.node.devnet.layout import NODES_MAX, PASSWORD, Network, NetworkError, NodeEntry
from noria.node.devnet.tiles import TILES
from noria.node.lasting_ports import PORTS, listen_on_free_port
from noria.node.programs.science import install_science
from noria.node.storage.bls_keystore import write_keystore
from noria.node.storage.node_folder import SEED_BYTES, NodeFolder
from noria.primitives.addresses import checksum_address
from noria.primitives.keys import BlsSecretKey, PrivateKey
from noria.primitives.system import require_linux
from noria.primitives.system.limits import total_cores
from noria.primitives.types import NOR, Address, Wei
from noria.work.folders import compiled_folder
from noria.work.runtimes import SCIENCE, ensure_installed
from noria.work.workers import WorkerPool

UNITS: Final = 64
"""Default number of genesis units per miner."""
DEV_FUNDS: Final = Wei(10_000 * NOR)
NATIVE_DEV_FUNDS: Final = Wei(10**7 * NOR)
"""A native job locks 10,000 NOR by default."""
ACCOUNTS: Final = "accounts"
KEYSTORE_SCRYPT, KEYSTORE_ROUNDS = 1 << 12, 16_384
"""The password is stored next to the key files, so a costlier key derivation would add no protection."""

Progress = Callable[[str, float], None]
"""Called with the name of the current step and its progress from 0 to 1."""


@dataclass(frozen=True, slots=True)
class NetworkPlan:
    """The settings for a new development network.

    Attributes
    ----------
    nodes
        Number of nodes, 1 to `NODES_MAX`. Each runs a miner.
    units
        Units of genesis work per miner, 1 to `TILES`.
    parameters
        The protocol parameters of the new chain.
    workers
        Number of processes that run the genesis work.
    enclaves
        Whether each miner runs a simulated enclave, which the chain then accepts.
    hub
        The periods and limits of child chains.
    science
        Whether the chain also pins ``python-science``.
    funds
        The balance of each development account.
    gateway
        The port of the first node's gateway, if it has one. 0 selects a free port.
    wallets
        The balances of further accounts. A development account keeps `funds`.
    """

    nodes: int = 4
    units: int = UNITS
    parameters: ChainParameters = DEVNET
    workers: int = field(default_factory=total_cores)
    enclaves: bool = False
    hub: HubParameters = LOCAL_HUB
    oracle: OracleParameters = LOCAL_ORACLE
    science: bool = False
    funds: Wei = DEV_FUNDS
    gateway: int | None = None
    wallets: Mapping[Address, Wei] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Raise `NetworkError` if a value is out of bounds, or `NeedsLinux`."""
        if self.enclaves:
            require_linux("--enclaves")
        if not 1 <= self.nodes <= NODES_MAX:
            raise NetworkError(f"the number of nodes must be 1 to {NODES_MAX}, not {self.nodes}")
        if not 1 <= self.units <= TILES:
            raise NetworkError(f"the number of units per miner must be 1 to {TILES}, not {self.units}")


@dataclass(frozen=True, slots=True)
class _Member:
    """The secret keys and the ports of one node of a network that is being created."""

    name: str
    account: PrivateKey
    bls: BlsSecretKey
    seed: bytes
    p2p_port: int
    rpc_port: int

    @property
    def entry(self) -> NodeEntry:
        return NodeEntry(
            self.name,
            peer_id(self.seed),
            checksum_address(self.account.address),
            self.p2p_port,
            self.rpc_port,
        )


def make_network(folder: Path, plan: NetworkPlan, progress: Progress = lambda what, share: None) -> Network:
    """Create a network in a folder. Its slots begin at once, so start its nodes soon.

    Raises
    ------
    NetworkError
        If the folder is not empty or cannot be written.
    RuntimeProblem
        If the Python runtime is missing and its automatic installation fails.
    MachineFailure
        If the genesis work cannot run.
    """
    folder = folder.absolute()
    if folder.exists() and any(folder.iterdir()):
        raise NetworkError(f"{folder} is not empty and holds no network: choose another folder with --dir")
    try:
        folder.mkdir(parents=True, exist_ok=True)
        folder.chmod(0o700)
        return _make(folder, plan, progress)
    except OSError as error:
        raise NetworkError(f"{folder} cannot be written: {error.strerror}") from error
    except BaseException:
        # Do not leave a partial network behind.
        for path in folder.iterdir():
            shutil.rmtree(path) if path.is_dir() else path.unlink()
        raise


def _make(folder: Path, plan: NetworkPlan, progress: Progress) -> Network:
    ensure_installed()  # Install first: it can fail, and the genesis time must not include it.
    if plan.science:
        progress(SCIENCE, 0.0)
        install_science()
    gateway_ports = 1 if plan.gateway == 0 else 0
    ports = iter(_free_ports(2 * plan.nodes + gateway_ports))
    members = [
        _Member(
            f"node-{number}",
            PrivateKey.generate(),
            BlsSecretKey.generate(),
            secrets.token_bytes(SEED_BYTES),
            next(ports),
            next(ports),
        )
        for number in range(1, plan.nodes + 1)
    ]
    plan = replace(plan, gateway=next(ports)) if plan.gateway == 0 else plan
    progress("keys", 0.0)
    _write_keys(folder, members)
    batches = _run_work(members, plan, progress)
    progress("specification", 0.0)
    spec, batches = _specification(members, batches, plan)
    network = Network(folder, tuple(member.entry for member in members))
    network.spec.write_bytes(spec.to_json())
    for member, batch in zip(members, batches, strict=True):
        _write_node(network, member, batch, plan)
    network.save()
    return network


def _write_keys(folder: Path, members: Sequence[_Member]) -> None:
    password = secrets.token_urlsafe(24)
    path = folder / PASSWORD
    path.touch(0o600)
    path.write_text(password + "\n")
    accounts = Keystore(folder / ACCOUNTS, scrypt_n=KEYSTORE_SCRYPT)
    for member in members:
        accounts.import_key(member.account.secret, password)
        write_keystore(folder / f"{member.name}.key.json", member.bls, password, rounds=KEYSTORE_ROUNDS)


def _run_work(members: Sequence[_Member], plan: NetworkPlan, progress: Progress) -> list[GenesisBatch]:
    """Run each miner's genesis work. The units differ between miners and between networks."""
    base = secrets.randbits(31)
    batches = []
    with WorkerPool(plan.workers, cache=compiled_folder()) as pool:
        for number, member in enumerate(members):
            progress(f"work of {member.name}", number / len(members))
            seed = (base + number) % 2**32
            batches.append(first_work(pool, member.account.address, seed, plan.units, plan.parameters))
    return batches


def _specification(
    members: Sequence[_Member], batches: Sequence[GenesisBatch], plan: NetworkPlan
) -> tuple[ChainSpec, list[GenesisBatch]]:
    name = f"noria-devnet-{secrets.token_hex(4)}"
    # The first slot after the nodes' start can then have a block. Epoch 0 has no votes to miss.
    timestamp = int(time.time())
    origin = origin_root(name, DEV_CHAIN_ID, timestamp)
    signed = [
        sign_genesis(origin, batch, member.bls, peer_id(member.seed), cores=1)
        for member, batch in zip(members, batches, strict=True)
    ]
    spec = founding_spec(
        [founder for founder, _ in signed],
        name=name,
        chain_id=DEV_CHAIN_ID,
        timestamp=timestamp,
        extra_data=b"noria-devnet",
        parameters=plan.parameters,
        funds=dict(plan.wallets) | {Address(account.address): plan.funds for account in dev_accounts()},
        simulated_enclaves=plan.enclaves,
        hub=plan.hub,
        oracle=plan.oracle,
        science=plan.science,
    )
    return spec, [batch for _, batch in signed]


def _write_node(network: Network, member: _Member, batch: GenesisBatch, plan: NetworkPlan) -> None:
    entry = member.entry
    folder = NodeFolder(network.node_folder(entry))
    folder.write_seed(member.seed)
    batch.keep(WorkArchive(folder.work))
    others = [node.multiaddress for node in network.nodes if node != entry]
    lines = [
        "# Paths are relative to this file.",
        f'data_dir = "{entry.name}"',
        'spec = "chain.json"',
        f'listen = ["/ip4/127.0.0.1/tcp/{entry.p2p_port}"]',
        f"bootstrap = [{', '.join(chr(34) + other + chr(34) for other in others)}]",
        f"rpc_port = {entry.rpc_port}",
        f'miner_keystore = "{entry.name}.key.json"',
        f'miner_address = "{entry.address}"',
        f'miner_account_keystore = "{ACCOUNTS}"',
        f'password_file = "{PASSWORD}"',
        # All nodes share this machine's cores.
        "job_workers = 1",
        "log_json = true",
        "install_models = true",
    ]
    if plan.enclaves:
        lines.append("enclave = true")
    if entry == network.nodes[0]:
        lines += ["# `noria chain verify` needs all blocks.", "keep_blocks_days = 0"]
        if plan.gateway is not None:
            lines += [f"gateway = {plan.gateway}", "gateway_fallback = true"]
    network.config(entry).write_text("\n".join(lines) + "\n")


def _free_ports(count: int) -> list[int]:
    """Return ports on 127.0.0.1 that are currently free."""
    try:
        with ExitStack() as held:
            return [
                held.enter_context(listen_on_free_port("127.0.0.1")).getsockname()[1] for _ in range(count)
            ]
    except OSError as error:
        raise NetworkError(
            f"cannot find {count} free ports between {PORTS.start} and {PORTS.stop} on 127.0.0.1"
        ) from error
