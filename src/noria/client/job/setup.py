"""Prepare a job: connect to a node, fund the wallet, start a peer and resolve the program."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Container
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, cast

from noria.account.jobs.recovery import close_orphaned_jobs
from noria.account.providers.network_access import RequesterAccess, open_requester_access
from noria.account.providers.rpc_access import ChainFacts
from noria.account.wallet import (
    FAUCET_WEI,
    FaucetsDecline,
    GroupDeclines,
    NoFaucet,
    SponsorUnreached,
    Wallet,
    WalletError,
    faucet,
)
from noria.bindings.access import ChainAccess, ChainAccessError, TrailingAccess
from noria.bindings.lost_branches import is_in_group
from noria.bindings.market.views import has_wages, read_floor_price, read_miner_count, read_program
from noria.bindings.members import is_member
from noria.bindings.sending import TransactionSender, balance_for
from noria.bindings.typed_data import Domain
from noria.client.job.programs import RUNTIME, GivenProgram, ProgramTooLarge, ProgramUnknown
from noria.client.job.runtime_download import Installation, InstallingExecution, obtain_runtime
from noria.execution.spec.chain_spec import DEV_CHAIN_ID
from noria.market.enclaves.rule import EnclaveRule
from noria.market.messages import CONFIDENTIAL_DETAILS
from noria.market.protocol import work_protocol
from noria.market.requester.budget import first_share
from noria.market.requester.confidential.enclave_search import EnclaveSearch
from noria.market.requester.confidential.key_custody import KeyCustody
from noria.market.requester.errors import FundingUnknown, JobError, NotFunded
from noria.market.requester.inside import current_grant, deadline_within_grant
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import PRICE_FACTOR, JobContract, JobPlan, Sender, slots_to_wait
from noria.market.requester.journal import JournalError
from noria.market.requester.lifecycle.patience import Patience, unless_refused
from noria.market.requester.lifecycle.unlocking import locking_jobs, wallet_turn
from noria.market.requester.transport import requester_transport
from noria.market.requester.verification.claim_checks import ClaimRules
from noria.market.requester.verification.cover import CourtLimits, Cover, read_cover
from noria.market.requester.verification.local_execution import PoolExecution
from noria.network.transport import Transport
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import short_amount
from noria.primitives.keys import PrivateKey
from noria.primitives.system.limits import total_cores, total_memory_bytes
from noria.primitives.types import NOR, Address, Wei
from noria.work.folders import compiled_folder, runtimes_folder
from noria.work.runtimes import NAMES, SCIENCE, Progress, Runtime, RuntimeProblem, installed, pinned
from noria.work.runtimes.local import module_path
from noria.work.units.ids import ProgramId
from noria.work.units.receipts import WeightRules
from noria.work.units.sealing import JobKey
from noria.work.workers import ProgramSource

if TYPE_CHECKING:
    from noria.account.providers.light.access import LightAccess
    from noria.client.job.settings import JobThreadSettings

TERMS_SECONDS: Final = 15.0
"""A light client reads the market's terms at one block for this long, which covers a job's preparation."""
GAS_WEI: Final = Wei(NOR)
"""Balance needed for transaction fees, on top of the budget."""
PURSE_PART: Final = 8
"""A driver's job opens with the purse divided by this. Nobody refills that, and other steps may need it."""
LOCAL_WORKERS_MAX: Final = 16
"""Enough for the default sample of 1,600 cores that run two replicas."""
LOCAL_WORKER_BYTES: Final = 4 << 30
"""This machine's memory for each local run at once. A unit takes at most about a quarter of that."""
NO_MINERS: Final = (
    "this work needs miners, but the node runs a development chain (`noria dev`), which has none: start a "
    "local network with `noria network up`, and send the work there"
)


class WrongDeveloper(JobError):
    """The account that the user has named has not published the program."""


@dataclass(frozen=True, slots=True)
class JobProgram:
    """The program that a job runs.

    Attributes
    ----------
    id
        The program id.
    is_pinned
        Whether the chain pins it. Every node then has it, so certificates and juries can repeat its units.
    source
        Its location on this machine; None if it is not available locally.
    module
        The bytes to upload; None if the miners already have the program.
    """

    id: ProgramId
    is_pinned: bool
    source: ProgramSource | None
    module: bytes | None = None


@dataclass(frozen=True, slots=True)
class Connected:
    """A connection to a node, with factories for objects that depend on its chain.

    If there is a view `terms`, it replaces `access` for the market's rules and prices.
    """

    access: RequesterAccess
    terms: ChainAccess | None = None

    @property
    def domain(self) -> Domain:
        """The chain's EIP-712 domain."""
        return Domain(self.access.chain_id, self.access.genesis_root)

    async def transport(self) -> Transport:
        """Start a peer that dials miners and does not listen."""
        return await requester_transport(self.access)

    def job_contract(self, wallet: Wallet) -> JobContract:
        """Return the job contract, bound to the wallet's account."""

        async def fund_again(budget: Wei) -> None:
            # A reorganisation can revert the faucet's payment, and another program can spend it.
            with suppress(WalletError, ChainAccessError):
                await fund(self, wallet, budget)

        def new_sender() -> Sender:
            if isinstance(self.access, TrailingAccess):
                from noria.account.providers.light.sender import LightSender

                return LightSender(self.access, wallet.key)
            return TransactionSender(self.access, wallet.key)

        turn = partial(wallet_turn, self.access, wallet.key.address)
        return JobContract(self.access, new_sender(), self._until_draw_is_safe, fund_again, new_sender, turn)

    async def _until_draw_is_safe(self) -> None:
        """Refuse a job that would miss its draw. Before the fork ``wages``, wait out the end of an epoch."""
        is_forked = await self.has_wages()
        if isinstance(self.access, TrailingAccess):
            from noria.account.providers.light.sender import require_timely_draw

            require_timely_draw(self.access, has_wages=is_forked)
        if is_forked:
            return
        facts = self.access.facts
        if isinstance(self.access, TrailingAccess):
            # A light client asks for the draw only when the opening is confirmed.
            slot = self.access.slot
            lag = self.access.confirmation_seconds // facts.number("slot_seconds")
        else:
            try:
                slot = await self.access.ask("noria_slot", kind=int)
                lag = 0
            except ChainAccessError:
                return  # Opening the job will report the node's failure.
        for later in range(lag + 1):
            if left := slots_to_wait(slot + later, facts.number("epoch_slots")):
                await asyncio.sleep((later + left) * facts.number("slot_seconds"))
                return

    async def floor_price(self) -> int:
        """Return the floor price in wei per fuel."""
        return await read_floor_price(self.terms or self.access)

    async def cover(self) -> Cover | None:
        """Return the court's limits; None if the chain has no court."""
        return await read_cover(self.terms or self.access)

    async def has_wages(self) -> bool:
        """Return whether the fork ``wages`` has begun."""
        return await has_wages(self.terms or self.access)

    async def royalty(self, program: ProgramId, developer: Address | None = None) -> int:
        """Return the royalty in wei per fuel that a new job pays if it names this developer, or none.

        Raises
        ------
        WrongDeveloper
            If `developer` has not published the program.
        """
        found = await read_program(self.terms or self.access, program)
        if developer is not None and (found is None or found.pinned or found.developer != developer):
            raise WrongDeveloper(
                f"{checksum_address(developer)} has not published program 0x{program.hex()[:16]}…: name the "
                "developer that `noria program list` shows, or none"
            )
        return 0 if found is None or (developer is None and await self.has_wages()) else found.royalty


async def connect(node: str | None, warn: Callable[[str], None] = lambda _: None) -> Connected:
    """Connect to the user's network, as `open_requester_access` does."""
    return Connected(await open_requester_access(node, warn))


async def read_ahead(access: LightAccess, account: Address) -> Connected:
    """Fetch at once, and at one block, the proofs that a job's opening reads one after another.

    Each contract's code comes with its first proof. A failure is left to the read that needs the value.
    """
    terms = await access.held(TERMS_SECONDS)
    await asyncio.gather(
        has_wages(terms),
        read_floor_price(terms),
        read_cover(terms),
        read_program(terms, pinned(RUNTIME).program_id),
        read_miner_count(terms),
        is_member(terms, account),
        return_exceptions=True,
    )
    return Connected(access, terms)


async def fund(connected: Connected, wallet: Wallet, budget: Wei) -> None:
    """Do as `fund_account` for a job's wallet."""
    await fund_account(connected.access, wallet.key, budget)


async def fund_account(access: ChainAccess, key: PrivateKey, budget: Wei) -> None:
    """Fill a wallet that cannot pay the budget from the group or the faucet, if the chain has one.

    Raise `NotFunded` with their reasons if they decline and the wallet lacks the budget itself.
    """
    balance = await balance_for(access, key, budget + GAS_WEI)
    if (missing := budget + GAS_WEI - balance) <= 0:
        return
    if current_grant() is not None:
        # The purse may lie in the job of a step that has died, or could not close while its host was silent.
        with suppress(JournalError):
            await close_orphaned_jobs(cast(RequesterAccess, access), Wallet(key))
    # Ask for a generous amount first. If that is declined, ask for just what is missing.
    generous = 2 * budget
    if is_in_group(access):
        # A wallet keeps its money after a revocation, so it takes little more than it needs.
        generous = min(generous, missing + FAUCET_WEI)
    for amount in (max(FAUCET_WEI, generous), missing):
        try:
            await faucet(access, key.address, Wei(amount))
        except NoFaucet as error:
            # A public faucet pays what it can, so a smaller request would fare no better.
            is_last = amount == missing or isinstance(error, FaucetsDecline)
            # Otherwise, the caller will report any shortfall.
            is_declined = isinstance(error, GroupDeclines | FaucetsDecline) or is_in_group(access)
            # A refund may have come since the first look.
            if is_last and is_declined and (balance := await access.balance(key.address)) <= budget:
                failure = FundingUnknown if isinstance(error, SponsorUnreached) else NotFunded
                raise failure(
                    f"the wallet has {short_amount(balance)}, too little for a budget of "
                    f"{short_amount(budget)} and gas, and {error}"
                ) from error
            if not is_last:
                continue
        return


async def fund_default(connected: Connected, wallet: Wallet, budget: Wei) -> Wei:
    """Fund a default budget, or else a half or a tenth of it, and return that. Raises like `fund`.

    An invitation from before its group turned native allows only that budget, without the gas. Each step
    costs requests to the issuer, so there are few.
    """
    *larger, smallest = (Wei(budget // divisor) for divisor in (1, 2, 10))
    for amount in larger:
        try:
            await fund(connected, wallet, amount)
        except FundingUnknown:
            raise
        except NotFunded:
            continue
        return amount
    await fund(connected, wallet, smallest)
    return smallest


async def fund_patiently(
    connected: Connected, wallet: Wallet, settings: JobThreadSettings, warn: Callable[[str], None]
) -> Wei:
    """Fund the first budget of a group's job, and return it. Wait for a sponsor that is silent.

    A job that may lower its budget begins with what the wallet has, if it gets no more. Raises like `fund`.
    """

    def tolerance(error: Exception) -> float:
        return 0.0 if isinstance(error, ChainAccessError) and error.is_final else unless_refused(error)

    patience = Patience(connected.access, settings.patience_seconds, warn, quiet_failures=0)
    return await patience.repeat(partial(_fund_first_budget, connected, wallet, settings), tolerance)


async def _fund_first_budget(connected: Connected, wallet: Wallet, settings: JobThreadSettings) -> Wei:
    if settings.may_lower_budget:
        return await choose_budget(connected, wallet, settings.budget)
    await fund(connected, wallet, settings.budget)
    return settings.budget


async def choose_budget(connected: Connected, wallet: Wallet, usual: Wei, reserved: int = 0) -> Wei:
    """Fund and return the first budget of a group's job that tops itself up. Raises like `fund`.

    A driver's job takes at least what one call has `reserved`, or waits with nothing. Otherwise parallel
    steps could divide the purse into parts that pay for no call.
    """
    access = connected.access
    is_drivers = current_grant() is not None
    balance = await access.balance(wallet.address)
    try:
        if is_drivers:
            budget = Wei(max(min(balance // PURSE_PART, usual), reserved, GAS_WEI))
            await fund(connected, wallet, budget)
            return budget
        if (missing := usual + GAS_WEI - balance) > 0 and locking_jobs(access, wallet.address):
            # The sponsor pays sooner than a lingering job refunds. If it does not, that job is closed.
            with suppress(WalletError, ChainAccessError):
                await faucet(access, wallet.address, Wei(missing + FAUCET_WEI))
        return await fund_default(connected, wallet, usual)
    except NotFunded as error:
        balance = await access.balance(wallet.address)
        if balance < 2 * GAS_WEI or (is_drivers and isinstance(error, FundingUnknown)):
            raise
        # The other half stays for gas, and for the wallet's other jobs.
        return Wei(min(balance // 2, usual))


def pinned_program(facts: ChainFacts, runtime: Runtime | str | None) -> ProgramId:
    """Return the id of `runtime`, or of this version's Python runtime.

    Raises
    ------
    ProgramUnknown
        If the chain does not pin this runtime.
    """
    wanted = runtime if isinstance(runtime, Runtime) else pinned(runtime or RUNTIME)
    program = wanted.program_id
    if not facts.programs:
        raise ProgramUnknown(NO_MINERS)
    if program not in facts.programs.values():
        if wanted.name == SCIENCE:
            raise ProgramUnknown(
                f"this work needs the runtime {SCIENCE} (0x{program.hex()[:16]}…), which this network does "
                "not pin, as a confidential job requires: use a network that was created with `--science`, "
                "or run the work locally"
            )
        names = ", ".join(sorted(facts.programs))
        raise ProgramUnknown(
            f"this chain does not know the Python runtime of this version (0x{program.hex()[:16]}…); it "
            f"knows {names}: use the version of noria that the network runs"
        )
    return program


def is_unpinned_science(facts: ChainFacts, runtime: Runtime | str | None) -> bool:
    """Return whether `runtime` is this version's ``python-science``, and the chain does not pin it."""
    science = pinned(SCIENCE).program_id
    is_science = runtime.program_id == science if isinstance(runtime, Runtime) else runtime == SCIENCE
    return is_science and science not in facts.programs.values()


def job_program(
    facts: ChainFacts,
    given: GivenProgram | None,
    runtime: Runtime | str | None,
    obtain_science: Callable[[], Runtime],
) -> JobProgram:
    """Resolve a job's program: the given one, or else `runtime`. It installs only python-science.

    Raises
    ------
    ProgramUnknown
        If the chain does not pin the program and its module is unavailable.
    ProgramTooLarge
        If the module exceeds the chain's size limit.
    RuntimeProblem
        If the job needs python-science, and this machine cannot install it.
    """
    if given is None:
        program = pinned_program(facts, runtime)
        if runtime == SCIENCE:
            runtime = obtain_science()
        if isinstance(runtime, Runtime):
            return JobProgram(program, True, ProgramSource(program, runtime.path))
        return JobProgram(program, True, installed_source(program))
    if not facts.programs and facts.chain_id == DEV_CHAIN_ID:
        raise ProgramUnknown(NO_MINERS)
    if given.id in facts.programs.values():
        return JobProgram(given.id, True, given.source or installed_source(given.id))
    if given.module is None:
        names = ", ".join(sorted(facts.programs)) or "nothing"
        raise ProgramUnknown(
            f"this chain does not pin program 0x{given.id.hex()}; it pins {names}: give the module's file"
        )
    most = facts.number("program_bytes_max")
    if len(given.module) > most:
        raise ProgramTooLarge(
            f"program {given.name} has {len(given.module):,} bytes, and miners of this chain take at most "
            f"{most:,}: strip it, or move data to its input"
        )
    return JobProgram(given.id, False, given.source, given.module)


def runtime_name(program: ProgramId) -> str | None:
    """Return the name of the runtime with this id; None if it is another program."""
    return next((name for name in NAMES if pinned(name).program_id == program), None)


def installed_source(program: ProgramId) -> ProgramSource | None:
    """Return the runtime with this id, if this machine has an intact copy."""
    if (name := runtime_name(program)) is not None:
        with suppress(RuntimeProblem):
            return ProgramSource(program, installed(name).path)
    return None


def local_executions(
    program: JobProgram, job_key: JobKey | None, download: Callable[[Path, Progress], None]
) -> tuple[InstallingExecution, InstallingExecution] | tuple[None, None]:
    """Return the runners for a job's checks and for its trials; None if its program is unobtainable."""
    source = program.source
    installation = None
    if source is None:
        if (name := runtime_name(program.id)) is None:
            return None, None
        source = ProgramSource(program.id, module_path(pinned(name), runtimes_folder()))
        installation = Installation(partial(obtain_runtime, name, download))
    # One worker would make the sample set the pace of a large job. Workers start only when they are needed.
    workers = min(total_cores() // 2, total_memory_bytes() // LOCAL_WORKER_BYTES, LOCAL_WORKERS_MAX)
    checks = PoolExecution(source, compiled_folder(), max(1, workers), job_key)
    trials = PoolExecution(source, compiled_folder(), 1, job_key)
    return InstallingExecution(checks, installation), InstallingExecution(trials, installation)


def claim_rules(facts: ChainFacts, *, is_pinned: bool, public: bool) -> ClaimRules:
    """Return the rules for the receipts of a job on this chain."""
    return ClaimRules(
        weight=WeightRules(facts.number("unit_fuel_max"), facts.number("input_bytes_max")),
        pinned=is_pinned,
        public=public,
        output_bytes_max=facts.number("output_bytes_max"),
    )


async def court_terms(
    connected: Connected, program: JobProgram, settings: JobThreadSettings
) -> tuple[Cover | None, CourtLimits | None]:
    """Return `JobConfig.cover` and `JobConfig.court`."""
    choice = settings.choice
    # Only a check yields evidence, and jurors can run only pinned programs on readable inputs.
    if settings.rule is not None or not (choice.audit or choice.replicas > 1 or choice.sample):
        return None, None
    # The fork raises the court's fuel limit, so that limit is read second.
    is_forked = await connected.has_wages()
    cover = await connected.cover() if program.is_pinned else None
    return cover, CourtLimits(0 if cover is None else cover.rules.fuel_limit_max) if is_forked else None


async def job_config(connected: Connected, program: JobProgram, settings: JobThreadSettings) -> JobConfig:
    """Combine the user's settings and the chain's parameters into a job's configuration."""
    facts = connected.access.facts
    usual_price = await connected.floor_price()
    unit_price = facts.number("unit_fuel_max") * usual_price
    max_price = settings.max_price
    if max_price is None:
        max_price = PRICE_FACTOR * usual_price
    deadline = settings.deadline_seconds
    audit = settings.choice.audit
    cover, court = await court_terms(connected, program, settings)
    share = first_share(settings.budget, settings.miners, unit_price)
    plan = JobPlan(
        program=program.id,
        details=b"",
        budget=settings.budget,
        share=Wei(share if cover is None else min(share, cover.rules.cover)),
        max_price=max_price,
        miners=settings.miners,
        replicas=2 if audit else settings.choice.replicas,
        public=settings.public,
        named=settings.named,
        deadline=deadline_within_grant(0 if deadline is None else int(time.time() + deadline) + 1),
        developer=settings.developer,
    )
    return JobConfig(
        plan=plan,
        sample=settings.choice.sample,
        session_key=PrivateKey.generate(),
        domain=connected.domain,
        rules=claim_rules(facts, is_pinned=program.is_pinned, public=settings.public),
        protocol=work_protocol(connected.access.genesis_root).name,
        title=settings.title,
        node=connected.access.url,
        patience=settings.patience_seconds,
        module=program.module,
        audit=audit,
        cover=cover,
        court=court,
        may_grow=settings.may_grow,
        has_confidence=settings.has_confidence,
        max_running=settings.max_running,
        tops_up=settings.has_default_budget and is_in_group(connected.access),
    )


async def hire_enclaves(
    connected: Connected,
    config: JobConfig,
    search: EnclaveSearch,
    rule: EnclaveRule,
    key: JobKey,
    banned: Container[Address],
) -> JobConfig:
    """Direct a job to miners whose enclaves the rule accepts, or raise `NoEnclave`."""
    plan = config.plan
    named = await search.choose(
        rule,
        miners=plan.miners,
        replicas=plan.replicas,
        max_price=plan.max_price - await connected.royalty(plan.program),
        named=plan.named,
        banned=banned,
        program=plan.program,
    )
    return replace(
        config,
        plan=replace(plan, details=CONFIDENTIAL_DETAILS, named=named, miners=len(named)),
        custody=KeyCustody(key, rule, search.verifier, plan.program, plan.replicas),
    )
