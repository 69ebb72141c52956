"""All requests to a sponsor. They lie apart from `sponsorship`, which a script imports before any message."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from noria.bindings.typed_data import signer_of
from noria.market.messages import Grant
from noria.market.sponsorship import Admit, Pay
from noria.primitives.hashes import blake3
from noria.primitives.keys import PrivateKey

ADMIT_UNTIL_TAG: Final = b"noria/admit-until/1"


class AdmitUntil(Struct, frozen=True, tag=True):
    """Asks a founder to make a driver's account a member while its grant lives.

    The signature has a tag of its own, so that it is never valid for `Admit`, which is permanent.
    """

    grant: Grant
    signature: bytes

    @classmethod
    def signed(cls, account: PrivateKey, grant: Grant, invitation_key: bytes) -> AdmitUntil:
        """Return the request of a grant's account for one invitation."""
        return cls(grant, account.sign(blake3(ADMIT_UNTIL_TAG + invitation_key)))

    @property
    def account(self) -> bytes:
        """The account to admit."""
        return self.grant.account

    def is_signed(self, invitation_key: bytes) -> bool:
        """Return whether the account has made the request for this invitation."""
        return signer_of(blake3(ADMIT_UNTIL_TAG + invitation_key), self.signature) == self.account


SponsorRequest = Pay | Admit | AdmitUntil
