"""What the detached jobs of one resume folder share."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from noria.market.requester.assignment.connection import WorkTransport
from noria.market.requester.job_contract import JobContract
from noria.market.requester.journal import JobJournal
from noria.market.requester.lifecycle.warnings import WarningSink
from noria.native.assignment.session import AskOffer
from noria.native.detached.book import OrderBook
from noria.native.matchmaking.software import SoftwareSurvey


@dataclass(frozen=True, slots=True, kw_only=True)
class DetachedContext:
    """The connections, records and warning callbacks that all detached jobs of one resume folder use.

    Attributes
    ----------
    journal
        The database of all the user's jobs on this machine. The `book` belongs to one resume folder.
    folder
        The folder that the user knows, quoted for a shell.
    is_command
        Whether the calls come from ``noria job run``, so that advice must not speak of a script.
    is_script
        Whether the only call runs a submitted script. Its host keeps that even if the job's branch is lost,
        so leaving does not wait for finality.
    flush
        Writes to disk what the program needs to read the results of the calls that it has submitted.
    survey
        Tells which machine has which command.
    ask_offer
        Gets a miner's present labels.
    """

    chain: JobContract
    transport: WorkTransport
    journal: JobJournal
    book: OrderBook
    warn: WarningSink
    folder: str
    is_command: bool = False
    is_script: bool = False
    flush: Callable[[], None] = lambda: None
    survey: SoftwareSurvey = field(default_factory=SoftwareSurvey)
    ask_offer: AskOffer | None = None
