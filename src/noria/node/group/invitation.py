"""The invitation ``HOST[:PORT]/CODE``, and the keys that derive from its code."""

from __future__ import annotations

import hashlib
import hmac
import re
import secrets
from dataclasses import dataclass, field
from typing import Final

from noria.node.group.errors import InvalidInvitation, WrongCode
from noria.primitives.keys import PrivateKey

RPC_PORT: Final = 8545
PEER_PORT: Final = 30400
ALPHABET: Final = "abcdefghjkmnpqrstuvwxyz23456789"
"""Letters and digits that readers do not confuse."""
CODE_LENGTH: Final = 16
"""79 bits. The fund's address is public, so the code must withstand guessing without a rate limit."""
HOST: Final = r"[a-z0-9][a-z0-9.-]{0,252}"
TAG_BYTES: Final = 32
_LINE: Final = re.compile(rf"(?P<host>{HOST})(:(?P<port>[0-9]{{1,5}}))?/(?P<code>[a-z0-9]+)")


@dataclass(frozen=True, slots=True)
class Invitation:
    """The address and RPC port of any member, and the group's secret code."""

    host: str
    port: int
    code: str = field(repr=False)

    @property
    def line(self) -> str:
        """The text that users pass on. It contains the secret."""
        port = "" if self.port == RPC_PORT else f":{self.port}"
        return f"{self.host}{port}/{self.code}"


def new_code() -> str:
    """Return a random code."""
    return "".join(secrets.choice(ALPHABET) for _ in range(CODE_LENGTH))


def parse_invitation(line: str) -> Invitation:
    """Parse a line, or raise `InvalidInvitation`. The error never repeats the code."""
    found = _LINE.fullmatch(line.strip().lower())
    if found is None:
        problem = "does not have the form HOST[:PORT]/CODE"
    elif not 0 < (port := int(found["port"] or RPC_PORT)) < 2**16:
        problem = f"names port {port}, which is not between 1 and 65535"
    elif len(found["code"]) != CODE_LENGTH:
        problem = f"has a code of {len(found['code'])} characters instead of {CODE_LENGTH}"
    else:
        return Invitation(found["host"], port, found["code"])
    raise InvalidInvitation(
        f"the invitation {problem}: copy the line that `noria network invite` prints on a member"
    )


class GroupKeys:
    """The values that every holder of a code can compute.

    Attributes
    ----------
    fund
        The account that pays members' bonds and fills their wallets.
    chain_id
        The group's chain id: above the ids in common use, and within the range that wallets accept.
    """

    def __init__(self, code: str) -> None:
        stretched = hashlib.scrypt(code.encode(), salt=b"noria/group/1", n=1 << 14, r=8, p=1, dklen=32)
        self._key = hmac.digest(stretched, b"messages", "sha256")
        self.fund = PrivateKey(hmac.digest(stretched, b"fund", "sha256"))
        self.chain_id = 2**40 + int.from_bytes(hmac.digest(stretched, b"chain id", "sha256")[:5], "big")

    def seal(self, body: bytes, answering: bytes = b"") -> bytes:
        """Authenticate a request, or the reply to the request `answering`, which contains a nonce."""
        return hmac.digest(self._key, hashlib.sha256(answering).digest() + body, "sha256") + body

    def unseal(self, message: bytes, answering: bytes = b"") -> bytes:
        """Return the body of a sealed message, or raise `WrongCode`."""
        body = message[TAG_BYTES:]
        if not hmac.compare_digest(self.seal(body, answering), message):
            raise WrongCode("the message does not match this group's code")
        return body
