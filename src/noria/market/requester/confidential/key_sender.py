"""The loop that gives an assignment's enclave the job's key: at the start, and whenever it has lost it."""

from __future__ import annotations

import asyncio
from typing import Final

from noria.bindings.access import ChainAccessError
from noria.market.enclaves.evidence import EnclaveRejected, Objection
from noria.market.messages import Attest, Attestation, Stored, key_upload
from noria.market.requester.assignment.channel import ChannelState
from noria.market.requester.assignment.connection import ANSWER_SECONDS, Connection, MinerRefused
from noria.market.requester.assignment.state import AssignmentState
from noria.market.requester.confidential.key_custody import KeyCustody
from noria.market.requester.errors import plain_text
from noria.primitives.backoff import Backoff

RETRY_SECONDS: Final = (0.1, 5.0)
"""First and longest delay before asking again for an enclave that is not ready."""


class KeySender:
    """Runs beside the result poller, so that a stopped enclave's last results still arrive."""

    def __init__(self, assignment: AssignmentState, connection: Connection, custody: KeyCustody) -> None:
        self._assignment = assignment
        self._connection = connection
        self._custody = custody
        self._woken = assignment.needs_key
        # Sending the same bytes again tells the host nothing, so it does not count as another delivery.
        self._unconfirmed: tuple[Attestation, bytes] | None = None

    async def run(self) -> None:
        """Deliver the key until cancelled."""
        while True:
            self._woken.clear()
            backoff = Backoff(*RETRY_SECONDS)
            while self._assignment.channel.state is ChannelState.ATTESTING:
                if reason := await self._attempt():
                    self._assignment.on_key_delayed(plain_text(reason))
                    await asyncio.sleep(backoff.next_pause())
            await self._woken.wait()

    async def _attempt(self) -> str:
        """Deliver the key or end the assignment; return a reason if neither is possible yet."""
        try:
            await self._deliver()
        except MinerRefused as refusal:
            if refusal.name == "key-refused":
                self._unconfirmed = None
            elif refusal.name != "busy":
                raise
            return str(refusal)
        except ChainAccessError as error:
            return f"cannot query the node: {error}"
        except EnclaveRejected as rejection:
            if rejection.objection is Objection.STARTING:
                return str(rejection)
            self._assignment.on_enclave_rejected(str(rejection))
        return ""

    async def _deliver(self) -> None:
        claimant = self._assignment.claimant
        attestation = await self._connection.ask(Attest(), Attestation, timeout_seconds=ANSWER_SECONDS)
        if self._unconfirmed is None or self._unconfirmed[0] != attestation:
            self._unconfirmed = attestation, await self._custody.wrap(claimant, attestation)
        upload = key_upload(claimant.job, claimant.index, self._unconfirmed[1])
        await self._connection.ask(upload, Stored, timeout_seconds=ANSWER_SECONDS)
        self._unconfirmed = None
        self._assignment.on_key_delivered()
