"""The messages with which an invitation's holder asks its issuer, the sponsor, for money or membership.

The RPC method ``noria_groupPay`` carries them. Both directions are sealed with the invitation's key. A
request can be repeated: the sponsor pays once for each id, and then reports that payment.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Annotated, Final

from msgspec import Meta, Struct

from noria._core import InvalidKey
from noria.bindings.access import TransactionResult
from noria.primitives.hashes import blake3
from noria.primitives.keys import PrivateKey, recover_address

METHOD: Final = "noria_groupPay"
CONTEXT: Final = METHOD.encode()
"""The context of a request's seal. That of a reply is its request."""
ADMIT_TAG: Final = b"noria/admit/1"
WRONG_CODE: Final = -32041
"""The JSON-RPC error code for a request that fails authentication."""
STORE_UNUSABLE: Final = -32042
"""The JSON-RPC error code of a member that cannot read its invitations."""
MESSAGE_BYTES_MAX: Final = 1 << 12
ID_BYTES: Final = 16
PAYMENT_SECONDS: Final = 120.0
"""Time for which a sponsor waits for a payment's block."""

Digits = Annotated[str, Meta(pattern=r"\A(0|[1-9][0-9]{0,77})\Z")]
"""An amount in wei."""


@dataclass(frozen=True, slots=True)
class Sponsor:
    """A member that pays: its node's RPC URLs, best first, and the key of its invitation."""

    urls: Annotated[tuple[str, ...], Meta(min_length=1, max_length=2)]
    key: Annotated[bytes, Meta(min_length=32, max_length=32)] = field(repr=False)


class Pay(Struct, frozen=True, tag=True):
    """Asks for a payment. `id` is random."""

    id: Annotated[bytes, Meta(min_length=ID_BYTES, max_length=ID_BYTES)]
    receiver: Annotated[bytes, Meta(min_length=20, max_length=20)]
    wei: Digits


class Admit(Struct, frozen=True, tag=True):
    """Asks a founder to make an account a member.

    The seal keeps an eavesdropper from naming another account. The account's signature keeps a holder from
    naming a stranger, whom the invitation's revocation would expel.
    """

    account: Annotated[bytes, Meta(min_length=20, max_length=20)]
    signature: bytes

    @classmethod
    def signed(cls, account: PrivateKey, invitation_key: bytes) -> Admit:
        """Return an account's request for one invitation."""
        return cls(account.address, account.sign(blake3(ADMIT_TAG + invitation_key)))

    def is_signed(self, invitation_key: bytes) -> bool:
        """Return whether the account has made the request for this invitation."""
        try:
            return recover_address(blake3(ADMIT_TAG + invitation_key), self.signature) == self.account
        except InvalidKey:
            return False


class Admitted(Struct, frozen=True, tag=True):
    """The account is a member."""


class Paid(Struct, frozen=True, tag=True):
    """The payment is in a block."""

    result: TransactionResult


class Pending(Struct, frozen=True, tag=True):
    """The transaction waits for a block. Repeat the request."""


class Declined(Struct, frozen=True, tag=True):
    """Nothing was paid, and the allowance is unchanged. `reason` includes the remedy."""

    reason: Annotated[str, Meta(max_length=1_000)]


class Unconfirmed(Struct, frozen=True, tag=True):
    """The sponsor cannot tell whether the money arrives. The amount counts against the allowance."""

    reason: Annotated[str, Meta(max_length=1_000)]


Outcome = Paid | Admitted | Pending | Declined | Unconfirmed
