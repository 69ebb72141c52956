"""Ask the issuer of a group's invitation for money or membership."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Sequence
from contextlib import suppress
from socket import AF_INET, gaierror
from typing import Final
from urllib.parse import urlsplit

import msgspec

from noria.account.providers.node_errors import NO_METHOD, CallFailed
from noria.account.providers.node_socket import NodeSocket
from noria.account.providers.saved_network import load_network
from noria.bindings.access import ChainAccess, ChainAccessError, NotANode, TransactionResult
from noria.bindings.members import is_member, read_founders, read_retired
from noria.market import sponsorship
from noria.market.requester.errors import plain_text
from noria.market.requester.inside import current_grant
from noria.market.sponsorship import (
    Admit,
    Admitted,
    Declined,
    Outcome,
    Paid,
    Pay,
    Pending,
    Sponsor,
    Unconfirmed,
)
from noria.network.names import is_name
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import format_amount
from noria.primitives.hexes import format_data, parse_data
from noria.primitives.keys import PrivateKey
from noria.primitives.seals import seal, unseal
from noria.primitives.types import Address, Wei

CONNECT_SECONDS: Final = 5.0
ANSWER_SECONDS: Final = sponsorship.PAYMENT_SECONDS + 20
"""Longer than the sponsor's own limit, which gives a better reason."""
REPEAT_SECONDS: Final = 0.1
CONFIRM_SECONDS: Final = 120.0
"""Longest wait until this machine sees the payment's block."""
_REFUSALS: Final = {
    sponsorship.WRONG_CODE: "no longer knows the invitation, so it was probably revoked",
    sponsorship.STORE_UNUSABLE: "cannot read its invitations",
    NO_METHOD: "runs a node without a group",
}
_Result = Paid | Admitted | Declined | Unconfirmed


class PaymentUnconfirmed(ChainAccessError):
    """A sponsor's payment may still arrive, so check the balance before asking again."""


class Unreached(Declined, frozen=True):
    """The request has not reached the sponsor, which may therefore still grant it."""


async def ask_sponsor(
    access: ChainAccess, sponsor: Sponsor, receiver: Address, amount: Wei
) -> TransactionResult | Declined:
    """Return a payment once `access` shows its block, or the reason why nothing was paid.

    Raises
    ------
    PaymentUnconfirmed
        If the sponsor may have sent the money.
    """
    url, outcome = await _request(
        sponsor, Pay(secrets.token_bytes(sponsorship.ID_BYTES), receiver, str(amount))
    )
    if isinstance(outcome, Declined):
        return outcome
    if isinstance(outcome, Admitted):
        outcome = Unconfirmed("its answer names no payment")
    if isinstance(outcome, Paid):
        number = outcome.result.block_number
        if (await access.wait_head(number - 1, CONFIRM_SECONDS)).number >= number:
            return outcome.result
        outcome = Unconfirmed(f"this machine has not seen its block {number} in {CONFIRM_SECONDS:g} s")
    shown = checksum_address(receiver)
    raise PaymentUnconfirmed(
        f"the payment of {format_amount(amount)} from {_name(url)} is unconfirmed "
        f"({plain_text(outcome.reason, 500)}): check `noria wallet balance {shown}` before you try again"
    )


async def seek_admission(
    access: ChainAccess, account: PrivateKey, sponsors: Sequence[Sponsor] | None = None
) -> str | None:
    """Redeem invitations for an account, by default the saved network's, until one makes it a member.

    Return None once `access` shows the membership, or else the reason and the remedy. A driver has no
    invitation and needs none, because miners count it as its owner.
    """
    if (grant := current_grant()) is not None and grant.account == account.address:
        return None
    if await read_founders(access) is None:
        return "the chain lacks the fork native: run `noria network upgrade` on each member"
    if account.address in (await read_retired(access) or ()):
        return f"{checksum_address(account.address)} is a retired founder, and no member: use another account"
    if sponsors is None:
        saved = load_network()
        sponsors = saved.sponsors if saved and saved.genesis_root == access.genesis_root else ()
    reasons = []
    for sponsor in sponsors:
        url, outcome = await _request(sponsor, Admit.signed(account, sponsor.key))
        if isinstance(outcome, Admitted):
            with suppress(TimeoutError):
                async with asyncio.timeout(CONFIRM_SECONDS):
                    head = await access.head()
                    while not await is_member(access, account.address):
                        head = await access.wait_head(head.number, CONFIRM_SECONDS)
            break
        reasons.append(outcome.reason if isinstance(outcome, Declined) else f"{_name(url)} gave no result")
    if await is_member(access, account.address):
        return None
    shown = checksum_address(account.address)
    why = f" ({'; '.join(reasons)})" if reasons else ""
    return f"{shown} is not a member{why}: ask a founder to run `noria network admit {shown}`"


def read_outcome(key: bytes, request: bytes, answer: str) -> Outcome:
    """Decode a sponsor's answer to a request, or raise `NotANode`."""
    try:
        body = unseal(key, parse_data(answer[: 2 * sponsorship.MESSAGE_BYTES_MAX]), request)
        outcome: Outcome = msgspec.json.decode(body or b"", type=Outcome)
    except (ValueError, msgspec.MsgspecError, RecursionError):
        raise NotANode("its answer is forged or unreadable") from None
    return outcome


async def _request(sponsor: Sponsor, request: Pay | Admit) -> tuple[str, _Result]:
    """Try a sponsor's URLs until one does not decline, and return it with its answer."""
    sealed = seal(sponsor.key, msgspec.json.encode(request), sponsorship.CONTEXT)
    refusals = []
    for url in sponsor.urls:
        if not isinstance(outcome := await _ask(url, sponsor.key, sealed), Declined):
            return url, outcome
        refusals.append((url, type(outcome)(f"{_name(url)} {plain_text(outcome.reason, 500)}")))
    return min(refusals, key=lambda each: isinstance(each[1], Unreached))


async def _ask(url: str, key: bytes, request: bytes) -> _Result:
    try:
        async with asyncio.timeout(CONNECT_SECONDS):
            socket = await NodeSocket.open(await _with_ip_address(url), ANSWER_SECONDS)
    except (gaierror, UnicodeError):
        return Unreached("issued the invitation, but its name cannot be resolved")
    except (ChainAccessError, OSError):
        return Unreached("issued the invitation but does not answer, so its node may be off")
    is_accepted = False
    try:
        async with asyncio.timeout(ANSWER_SECONDS):
            while True:
                answer = await socket.ask(sponsorship.METHOD, format_data(request), kind=str)
                if not isinstance(outcome := read_outcome(key, request, answer), Pending):
                    return outcome
                is_accepted = True
                await asyncio.sleep(REPEAT_SECONDS)
    except (ChainAccessError, TimeoutError) as error:
        if isinstance(error, CallFailed) and error.code in _REFUSALS and not is_accepted:
            return Declined(_REFUSALS[error.code])
        return Unconfirmed(str(error) or f"no result within {ANSWER_SECONDS:g} s")
    finally:
        await socket.close()


async def _with_ip_address(url: str) -> str:
    """Resolve a sponsor's host name. A node's RPC refuses unknown names, but no IP address."""
    parts = urlsplit(url)
    if not is_name(parts.hostname or ""):
        return url
    answers = await asyncio.get_running_loop().getaddrinfo(parts.hostname, None, family=AF_INET)
    return f"http://{answers[0][4][0]}:{parts.port}"


def _name(url: str) -> str:
    parts = urlsplit(url)
    return f"{parts.hostname} (port {parts.port})"
