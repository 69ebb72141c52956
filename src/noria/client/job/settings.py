"""Parse and validate the user's options for a job."""

from __future__ import annotations

import builtins
import os
import sys
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypedDict

from noria.account.machines.choosing import InvalidMachines, listed_miners
from noria.account.wallet import Wallet
from noria.bindings.market.calls import MINERS_MAX
from noria.client.dispatch.workers import running_limit
from noria.client.job.programs import RUNTIME, GivenProgram
from noria.client.logs.publisher import check_logs
from noria.client.logs.standard_output import Logs
from noria.market.enclaves.rule import RULES, EnclaveRule, InvalidRule
from noria.market.requester.scheduling.timeouts import PATIENCE_SECONDS
from noria.market.requester.verification import policy
from noria.market.requester.verification.policy import SAMPLE
from noria.primitives.addresses import parse_address
from noria.primitives.amounts import parse_amount
from noria.primitives.differences import AllowOption
from noria.primitives.errors import InvalidOption
from noria.primitives.types import FUEL_MAX, Address, Wei
from noria.work.runtimes import SCIENCE, Runtime, pinned

if TYPE_CHECKING:
    from noria.market.requester.scheduling.seating import Choice

BUDGET: Final = "2 NOR"
REPLICAS: Final = 2
MINERS_MIN: Final = 4


class UnusableRule(InvalidOption, InvalidRule):
    """The option ``confidential`` is no rule, or another option contradicts it."""


class JobOptions(TypedDict, total=False):
    """Options common to all jobs; `noria.client.network_executor.Executor` documents them."""

    node: str | None
    replicas: int | None
    confidence: float | None
    liars: float
    sample: float | None
    audit: float | None
    dispute: bool | None
    max_price: str | int | None
    miners: int | Sequence[Address | str] | None
    choose: Choice | None
    deadline: float | None
    patience: float
    fuel_limit: int | None
    wallet: Wallet | None
    public: bool | None
    title: str
    confidential: EnclaveRule | None
    seed: int | None
    logs: Logs
    max_running: int | None
    allow: AllowOption


@dataclass(frozen=True, slots=True, kw_only=True)
class JobThreadSettings:
    """The user's validated options; see `noria.client.network_executor.Executor`.

    `program` is None for the Python runtime, and `rule` is None unless the job is confidential.
    """

    budget: Wei
    node: str | None
    choice: policy.VerificationPolicy
    max_price: int | None
    miners: int
    named: tuple[Address, ...]
    deadline_seconds: float | None
    runtime: Runtime | str | None
    wallet: Wallet | None
    public: bool
    title: str
    fuel_limit: int | None = None
    """Maximum fuel per unit. None uses the limit of a certificate, and raises it for calls that need more."""
    program: GivenProgram | None = None
    rule: EnclaveRule | None = None
    dispute: bool | None = None
    developer: Address | None = None
    logs: Logs = False
    may_grow: bool = False
    """Whether the user has left the number of miners open."""
    choose: Choice | None = None
    """The rule that gives units to miners; None for the lot, with the draw that suits the chain."""
    has_confidence: bool = False
    """Whether `choice` follows from a confidence that the user has asked for."""
    patience_seconds: float = PATIENCE_SECONDS
    linger_seconds: float | None = 0.0
    """How long the job waits for the next program; None for the default of its chain."""
    warns_of_waits: bool = True
    """Whether to warn when the job makes no progress. A progress bar makes this unnecessary."""
    has_default_budget: bool = False
    """Whether the user has set no budget. In a group, the job then tops itself up."""
    may_lower_budget: bool = False
    """Whether `budget` is only a default, which gives way if the wallet cannot get that much."""
    max_running: int | None = None
    max_workers: int | None = None
    """The size that the user has given for libraries, and may take for a limit."""
    listed: tuple[Address | str, ...] = ()
    """The option ``miners`` if it has names or short addresses. `JobThread` then fills `named` from it."""
    labels: frozenset[str] = frozenset()
    """The labels that native calls ask for, unless a view has others."""


def settings_of(
    budget: str | int | None,
    options: JobOptions,
    *,
    program: GivenProgram | None = None,
    runtime: Runtime | str | None = None,
    developer: Address | str | None = None,
    warns_of_waits: bool,
) -> JobThreadSettings:
    """Apply defaults to the user's options; raise `ValueError` if one is invalid."""
    fuel_limit = options.get("fuel_limit")
    miners = options.get("miners")
    deadline = options.get("deadline")
    max_price = options.get("max_price")
    patience = options.get("patience", PATIENCE_SECONDS)
    if fuel_limit is not None and not 0 < fuel_limit <= FUEL_MAX:
        raise InvalidOption("fuel_limit", f"must be 1 to {FUEL_MAX}, not {fuel_limit}")
    rule = _rule_of(options, program, runtime)
    replicas = options.get("replicas")
    audit = _audit_of(options)
    if (rule is not None or audit) and replicas is None and options.get("confidence") is None:
        replicas = 1
    choice = choose_policy(
        replicas,
        options.get("confidence"),
        options.get("sample"),
        options.get("liars", policy.LIARS),
    )
    named = () if miners is None or isinstance(miners, int) else listed_miners(miners)
    # A script's list may be empty by mistake, and must not then mean anybody.
    if isinstance(miners, Iterable) and not named:
        raise InvalidMachines(
            "miners", "lists no machine: list the miners that you trust, or leave the option out to hire any"
        )
    addresses = tuple(each for each in named if not isinstance(each, str))
    has_names = len(addresses) < len(named)
    if has_names and len(named) < choice.replicas:
        raise InvalidMachines(
            "miners", f"lists too few machines for {choice.replicas} replicas: add some, or lower replicas"
        )
    count = miners if isinstance(miners, int) else len(named) or max(MINERS_MIN, choice.replicas + 1)
    if not choice.replicas <= count <= MINERS_MAX:
        raise InvalidOption(
            "miners", f"must be {choice.replicas} to {MINERS_MAX} for {choice.replicas} replicas, not {count}"
        )
    if audit and count < MINERS_MIN:
        raise InvalidOption(
            "miners",
            f"must be at least {MINERS_MIN} for audits, not {count}: one accomplice would confirm "
            "too many lies",
        )
    if deadline is not None and deadline <= 0:
        raise InvalidOption("deadline", f"must be above 0 seconds from now, not {deadline}")
    if not patience > 0:
        raise InvalidOption("patience", f"must be above 0 seconds, not {patience}")
    return JobThreadSettings(
        budget=amount_of("budget", BUDGET if budget is None else budget),
        has_default_budget=budget is None,
        node=options.get("node"),
        choice=replace(choice, audit=audit),
        dispute=options.get("dispute"),
        max_price=None if max_price is None else amount_of("max_price", max_price),
        miners=count,
        named=() if has_names else addresses,
        listed=named if has_names else (),
        deadline_seconds=deadline,
        runtime=runtime,
        wallet=options.get("wallet"),
        public=_public_of(options),
        developer=_developer_of(developer),
        may_grow=miners is None,
        choose=_choose_of(options),
        has_confidence=options.get("confidence") is not None,
        rule=rule,
        logs=check_logs(
            options.get("logs"), is_confidential=rule is not None, is_program=program is not None
        ),
        title=options.get("title") or program_name(),
        fuel_limit=fuel_limit,
        program=program,
        patience_seconds=patience,
        max_running=running_limit(options.get("max_running")),
        warns_of_waits=warns_of_waits,
    )


def addresses_of(name: str, values: object) -> tuple[Address, ...]:
    """Parse an option that lists addresses as text or bytes; raise `ValueError` if it is anything else."""
    if isinstance(values, str | bytes | bytearray) or not isinstance(values, Iterable):
        raise InvalidOption(name, f"takes addresses as a list, not {values!r:.60}: put them in [ ]")
    try:
        return tuple(map(_address_of, values))
    except ValueError as error:
        raise InvalidOption(name, f"must list addresses: {error}") from None


def _address_of(value: object) -> Address:
    return parse_address(f"0x{value.hex()}" if isinstance(value, bytes | bytearray) else value)


def _developer_of(developer: object) -> Address | None:
    if developer is None:
        return None
    try:
        return _address_of(developer)
    except ValueError as error:
        raise InvalidOption("developer", f"must be an address from `noria program list`: {error}") from None


def _public_of(options: JobOptions) -> bool:
    public: object = options.get("public")
    # A text such as "false", from a settings file, must not publish anything.
    if public is not None and not isinstance(public, bool):
        raise InvalidOption("public", f"must be True or False, not {public!r:.40}")
    return bool(public)


def _choose_of(options: JobOptions) -> Choice | None:
    choose = options.get("choose")
    if choose not in (None, "lot", "best"):
        raise InvalidOption("choose", f'must be "lot" or "best", not {choose!r:.40}')
    if options.get("confidence") is None:
        # An enclave proves its results, so colluding owners gain nothing by getting the same call.
        return choose if options.get("confidential") is None else choose or "best"
    if choose == "best":
        raise InvalidOption(
            "choose",
            "must be the lot for a confidence to hold, because colluding miners can make themselves the "
            "best: remove one of the two",
        )
    return "lot"


def _audit_of(options: JobOptions) -> float:
    audit: object = options.get("audit") or 0.0
    if isinstance(audit, bool) or not isinstance(audit, int | float) or not 0 <= audit <= 1:
        raise InvalidOption("audit", f"must be a share from 0 to 1, such as 0.05, not {audit!r:.40}")
    if audit and (options.get("replicas") not in (None, 1) or options.get("confidence") is not None):
        raise InvalidOption(
            "audit", "is for jobs with one replica: remove it, or remove replicas and confidence"
        )
    if audit and options.get("confidential") is not None:
        raise InvalidOption(
            "audit", "does not protect a confidential job, which no jury can read: use two replicas"
        )
    return float(audit)


def _rule_of(
    options: JobOptions, program: GivenProgram | None, runtime: Runtime | str | None
) -> EnclaveRule | None:
    rule: object = options.get("confidential")
    if rule is None:
        return None
    if not isinstance(rule, EnclaveRule):
        raise UnusableRule(
            "confidential",
            f"must be a rule, not {rule!r:.40}: use {RULES}; EnclaveRule.from_file reads a file",
        )
    if options.get("public"):
        raise UnusableRule(
            "confidential", "contradicts public=True, which shows inputs to every node: remove one"
        )
    wanted = runtime if isinstance(runtime, Runtime) else pinned(runtime or RUNTIME)
    if (program.id if program else wanted.program_id) not in (
        pinned(RUNTIME).program_id,
        pinned(SCIENCE).program_id,
    ):
        raise UnusableRule("confidential", "jobs run only the pinned Python runtimes: use a Python function")
    return rule


def choose_policy(
    replicas: int | None, wanted: float | None, sample: float | None, liars: float
) -> policy.VerificationPolicy:
    """Return the verification policy; raise `ValueError` if the options are invalid or conflict."""
    sample = SAMPLE if sample is None else sample
    if wanted is not None:
        if replicas is not None:
            raise InvalidOption("confidence", "chooses replicas: give one or the other")
        return policy.choose(wanted, liars=liars, replicas_min=REPLICAS, sample_min=sample)
    return policy.evaluate(REPLICAS if replicas is None else replicas, sample, liars)


def amount_of(name: str, value: str | int) -> Wei:
    """Parse an amount of money; raise `ValueError` unless it is valid and positive."""
    amount = parse_amount(value) if isinstance(value, str) else Wei(value)
    if amount <= 0:
        raise InvalidOption(name, f"must be above 0, not {value}")
    return amount


def program_name() -> str:
    """Return the name of the running script or notebook."""
    if hasattr(getattr(builtins, "get_ipython", object)(), "kernel"):
        # VS Code and Jupyter's server name the notebook in different places.
        path = getattr(sys.modules["__main__"], "__vsc_ipynb_file__", os.environ.get("JPY_SESSION_NAME"))
        return Path(str(path)).name[:100] if str(path).endswith(".ipynb") else "notebook"
    return Path(sys.argv[0]).name[:100] if sys.argv and sys.argv[0] else "interactive"
