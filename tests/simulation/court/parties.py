"""A chain with two honest jurors, a cheated requester, and the accounts of a stranger."""

import asyncio
import json
from dataclasses import astuple, dataclass, replace
from types import SimpleNamespace

from noria.account.wallet import Wallet
from noria.bindings.court import views
from noria.bindings.court.run_time import run_seconds_max
from noria.bindings.court.values import Answer
from noria.bindings.market.calls import open_directed_call
from noria.bindings.sending import TransactionSender
from noria.client.disputes.driver import Pursuit
from noria.execution.spec.chain_spec import GenesisAccount
from noria.execution.spec.forks import DEFENCES, FORKS_AT_GENESIS
from noria.execution.spec.parameters import DEVNET
from noria.execution.system_contracts import CONSENSUS, JOB_MARKET
from noria.market.jury.convictions import ConvictionWatch
from noria.market.jury.duty import JuryDuty
from noria.market.miner.pause import Pause
from noria.market.requester.journal import JobJournal
from noria.market.requester.verification.evidence import LOCAL, Evidence
from noria.node.services.jury import JuryService
from noria.primitives.types import NOR
from noria.work.units.ids import blob_id, unit_id
from noria.work.units.receipts import Receipt, Status
from tests.childchain.parent import KEYS
from tests.contracts import hostile
from tests.contracts.market import DETAILS, PINNED, SESSION
from tests.hosting.chain import PRICE, miner_key
from tests.simulation.kernel.chain import ChainView
from tests.simulation.kernel.processes import Process
from tests.simulation.kernel.trace import EPOCH, say
from tests.simulation.kernel.world import World

JURORS = miner_key(0), miner_key(1)
LIAR, ACCOMPLICE = miner_key(2), miner_key(3)
REQUESTER, OUTSIDER, PUPPETEER = KEYS[:3]
"""The puppeteer sends the calls of the hostile contract."""
PARAMETERS = replace(DEVNET, win_numerator=1, win_denominator=1, window_epochs=4, leak_epochs=4)
"""A block comes each second, and a bond is free after 128 s."""
JUROR_CAPACITY = 10**11
STRANGER_CAPACITY = 2 * 10**9
"""All of the stranger's miners together hold under 4 % of the seats. A corrupt jury is a stated limit."""
VOUCHER = 3 * NOR
"""What the requester has allowed the liar to charge."""


@dataclass(frozen=True)
class Unit:
    input: bytes
    fuel_limit: int
    seconds: float
    """The time of a juror's two runs."""

    @property
    def id(self) -> bytes:
        return unit_id(PINNED, blob_id(self.input), self.fuel_limit)

    @property
    def truth(self) -> Answer:
        return Answer(Status.OK, blob_id(self.input), 1)

    @property
    def lie(self) -> Answer:
        return Answer(Status.OK, blob_id(b"false"), 1)


def slowest(name: str, fuel_limit: int) -> Unit:
    return Unit(name.encode(), fuel_limit, 2 * run_seconds_max(fuel_limit))


STRANGERS_UNITS = (
    Unit(b"quick", 10**6, 0.1),
    Unit(b"quick too", 10**6, 0.1),
    slowest("small", 7 * 10**8),
    slowest("long", 10**10),
    slowest("long too", 10**10),
    slowest("longer than a phase", 64 * 10**9),
)


@dataclass(frozen=True)
class Setup:
    """When `first_fork` and all later forks begin, and how long jurors need for the requester's unit."""

    fork_seconds: int = 0
    unit_seconds: float = 0.5
    first_fork: str = DEFENCES


class Engines:
    """Takes a unit's time, and finds its true answer."""

    def __init__(self, units: tuple[Unit, ...]) -> None:
        self._units = {unit.input: unit for unit in units}

    async def prepare(self, program) -> None:
        pass

    async def answer(self, program, input, fuel_limit) -> Answer:
        await asyncio.sleep(self._units[input].seconds)
        return self._units[input].truth


def fork_schedule(setup: Setup) -> tuple:
    time = setup.fork_seconds and EPOCH + setup.fork_seconds
    earlier = FORKS_AT_GENESIS[: FORKS_AT_GENESIS.index((setup.first_fork, 0))]
    return (*earlier, *((name, time) for name, _ in FORKS_AT_GENESIS[len(earlier) :]))


class Parties:
    """The requester's job is number 1. The liar holds its assignment 0, and has signed a wrong result."""

    def __init__(self, world: World, setup: Setup) -> None:
        self.world = world
        self.setup = setup
        self.unit = Unit(b"disputed", 2 * 10**10, setup.unit_seconds)
        self.units = (*STRANGERS_UNITS, self.unit)
        self.jurors: list[tuple[Process, JuryService]] = []
        self.batches: list[tuple[int, int, bytes]] = []
        """The job, assignment and root of each batch that the stranger has tried to commit."""
        self.client: Process | None = None
        self.dispute: asyncio.Task | None = None

    async def prepare(self) -> None:
        alloc = {key.address: GenesisAccount(balance=10**5 * NOR) for key in (LIAR, ACCOMPLICE, *KEYS[:3])}
        alloc[hostile.HOSTILE] = GenesisAccount(nonce=1, balance=10**5 * NOR, code=hostile.code())
        self.chain = await self.world.create_chain(
            4,
            enrol=False,
            capacities=[JUROR_CAPACITY] * 2 + [STRANGER_CAPACITY] * 2,
            alloc=alloc,
            parameters=PARAMETERS,
            programs=(PINNED,),
            forks=fork_schedule(self.setup),
        )
        self.dev = self.chain.direct.chain
        self.access = self.chain.direct.access
        await self.dev.edit({"0x" + CONSENSUS.hex(): {"balance": hex(NOR)}})  # The gas of slashing.
        self.first_block = self.dev.head
        opening = open_directed_call(
            program_id=PINNED,
            details_hash=DETAILS,
            session_key=SESSION.address,
            max_price=PRICE,
            replicas=1,
            public=True,
            share=10 * NOR,
            named=[LIAR.address, JURORS[0].address],
            deadline=0,
        )
        await self.chain.direct.send(REQUESTER, opening, 20 * NOR, to=JOB_MARKET)
        await self.chain.start()
        self._store_evidence()
        for number in range(len(JURORS)):
            self.jurors.append(self._start_juror(number))

    # ------------------------------------------------------------ the honest programs

    def chain_view(self, process: Process) -> ChainView:
        return ChainView(self.chain, SimpleNamespace(network=self.world.network, process=process))

    def restart_juror(self, number: int) -> None:
        self.jurors[number][0].kill()
        # A node's mempool ends with it, so its next transaction replaces an underpriced one at its peers.
        self.dev.drop(self.dev.mempool.by_sender(JURORS[number].address))
        self.jurors[number] = self._start_juror(number)

    def start_dispute(self) -> None:
        """Run ``noria job dispute --yes``, after killing the previous run."""

        async def consent(_) -> bool:
            return True

        async def pursue() -> list:
            journal = JobJournal(self._journal_path)
            pursuit = Pursuit(access, Wallet(REQUESTER), journal, journal.find(1), consent, say)
            return await pursuit.run()

        if self.client is not None:
            self.client.kill()
        self.client = Process("requester", self.world.computer("laptop"))
        access = self.chain_view(self.client)
        self.dispute = self.client.serve(pursue())

    def _start_juror(self, number: int) -> tuple[Process, JuryService]:
        key = JURORS[number]
        process = Process(f"juror{number}", self.world.computer(f"juror{number}"))
        access = self.chain_view(process)
        duty = JuryDuty(access, key, TransactionSender(access, key), Engines(self.units))
        watch = ConvictionWatch(access, key.address, Pause(process.computer.folder))
        service = JuryService(access, self.dev.spec, duty, watch)
        process.serve(service.run())
        return process, service

    def _store_evidence(self) -> None:
        self._journal_path = self.world.computer("laptop").folder / "jobs.sqlite"
        journal = JobJournal(self._journal_path)
        root = self.access.genesis_root
        row = journal.create(root, REQUESTER.address, SESSION.secret, title="sums", node="", budget=20 * NOR)
        journal.set_state(row, "closed", 1)
        receipt, signature = self.signed(LIAR, 1, 0, self.unit, self.unit.lie)
        evidence = Evidence(
            receipt=receipt,
            signature=signature,
            program=PINNED,
            fuel_limit=self.unit.fuel_limit,
            input_bytes=len(self.unit.input),
            input=self.unit.input,
            expected=astuple(self.unit.truth),
            basis=LOCAL,
            milliseconds=100,
        )
        journal.add_evidence(row, evidence)
        journal.close()

    # ------------------------------------------------------------ reading the chain

    def signed(self, key, job: int, k: int, unit: Unit, answer: Answer) -> tuple[Receipt, bytes]:
        root = self.access.genesis_root
        receipt = Receipt(root, job, k, key.address, 0, unit.id, answer.output_id, answer.status, 1, 0)
        return receipt, key.sign(receipt.leaf().hash)

    def read(self, contract, function: str, *arguments):
        request = {
            "to": "0x" + contract.address.hex(),
            "data": "0x" + contract.encode(function, *arguments).hex(),
        }
        result = self.dev.engine.call(self.dev.head.hash, json.dumps(request).encode(), gas_cap=10**8)
        assert result.status == "success", (function, result.error)
        return contract.decode(function, result.output)

    def balance(self, account: bytes, block=None) -> int:
        return self.dev.engine.account((block or self.dev.head).hash, account).balance

    async def cases(self) -> list:
        count = await views.read_case_count(self.access)
        return [await views.read_case(self.access, number + 1) for number in range(count)]
