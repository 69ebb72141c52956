"""The configuration of a `JobRunner`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from noria.bindings.typed_data import Domain, sign_session, sign_voucher
from noria.market.enclaves.rule import protection_of
from noria.market.messages import VERSION, Allow, Hello
from noria.market.requester.confidential.key_custody import KeyCustody
from noria.market.requester.job_contract import JobPlan
from noria.market.requester.lifecycle.tickets import DrawRules
from noria.market.requester.scheduling.seating import Choice
from noria.market.requester.scheduling.timeouts import PATIENCE_SECONDS
from noria.market.requester.verification.claim_checks import ClaimRules
from noria.market.requester.verification.cover import CourtLimits, Cover
from noria.primitives.keys import PrivateKey
from noria.work.units.ids import ProgramId


@dataclass(frozen=True, slots=True, kw_only=True)
class JobConfig:
    """The complete configuration of one job.

    Attributes
    ----------
    plan
        The arguments with which the job is opened.
    sample
        Share of the units to re-execute locally, 0 to 1.
    session_key
        A key generated for this job; signs its vouchers and approvals.
    domain, rules
        The EIP-712 domain for signatures, and the rules for receipts.
    protocol
        Name of the work protocol.
    title, node
        Display name and node URL, stored in the journal.
    patience
        Seconds without progress or a working miner after which waiting units fail.
    module
        The program to upload; None if the miners already have it.
    custody
        Holds the key of a confidential job; None for an ordinary job.
    audit
        Lowest share of the units that a second miner checks; 0 for a job without audits.
    cover
        The court's limits, if the job checks its results and the court can refund it.
    court
        The units that the court judges; None before the fork ``wages``, or if the job checks no results.
    may_grow
        Whether to draw more miners than `plan` asks for while units wait for busy ones.
    hires_later
        Whether a job with named miners draws further ones. Its workload must check who they are.
    choose
        How each unit gets its miners.
    draw
        The rules of the client's draw; None if `plan` has its miners, or the contract draws them.
    has_confidence
        Whether the user has asked for a confidence, which miners without a runtime must not lower.
    tops_up
        Whether the plan's budget is only a beginning, to which the job adds what its calls need.
    choose_plan
        If Noria has chosen the budget, this returns `plan` with one for what the wallet has now.
    max_running
        The most calls that run at once; None for any number.
    """

    plan: JobPlan
    sample: float
    session_key: PrivateKey
    domain: Domain
    rules: ClaimRules
    protocol: str
    title: str = ""
    node: str = ""
    patience: float = PATIENCE_SECONDS
    module: bytes | None = None
    custody: KeyCustody | None = None
    audit: float = 0.0
    cover: Cover | None = None
    court: CourtLimits | None = None
    may_grow: bool = False
    hires_later: bool = False
    choose: Choice = "best"
    draw: DrawRules | None = None
    has_confidence: bool = False
    tops_up: bool = False
    choose_plan: Callable[[], Awaitable[JobPlan]] | None = None
    max_running: int | None = None

    @property
    def replicas(self) -> int:
        """Number of miners that run every unit. On chain, a job with audits has two."""
        return 1 if self.audit else self.plan.replicas

    @property
    def protection(self) -> str:
        """See `JobView.confidential`."""
        return "" if self.custody is None else protection_of(self.custody.rule)

    def terms(self, job: int, peer: str) -> JobTerms:
        """Return the terms of the job with this number, for a requester with this peer id."""
        return JobTerms(
            domain=self.domain,
            job=job,
            session_key=self.session_key,
            program=self.plan.program,
            details=self.plan.details,
            rules=self.rules,
            peer=peer,
            module=self.module,
            custody=self.custody,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class JobTerms:
    """The values that all assignments of an open job share.

    Attributes
    ----------
    job
        The job's number on chain.
    peer
        The requester's peer id.
    program, details
        See `JobPlan`.
    domain, session_key, rules, module, custody
        See `JobConfig`.
    """

    domain: Domain
    job: int
    session_key: PrivateKey
    program: ProgramId
    details: bytes
    rules: ClaimRules
    peer: str
    module: bytes | None = None
    custody: KeyCustody | None = None

    def hello(self, index: int) -> Hello:
        """Return the signed greeting that starts a session of assignment `index`."""
        signature = sign_session(self.session_key, self.domain, self.job, index, self.peer)
        return Hello(VERSION, self.job, index, self.program, self.details, signature)

    def voucher(self, index: int, total: int) -> Allow:
        """Return the signed voucher that lets the miner of assignment `index` earn `total` wei."""
        return Allow(str(total), sign_voucher(self.session_key, self.domain, self.job, index, total))
