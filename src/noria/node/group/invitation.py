"""The invitation ``HOST[:PORT]/CODE``, and the keys that derive from its code."""

from __future__ import annotations

import hashlib
import hmac
import re
import secrets
from dataclasses import dataclass, field
from typing import Final

from noria.market.sponsorship import Sponsor
from noria.node.group.errors import InvalidInvitation, WrongCode
from noria.primitives.keys import PrivateKey
from noria.primitives.seals import seal, unseal

RPC_PORT: Final = 8545
PEER_PORT: Final = 30400
ALPHABET: Final = "abcdefghjkmnpqrstuvwxyz23456789"
"""Letters and digits that readers do not confuse."""
CODE_LENGTH: Final = 16
"""79 bits. Messages travel unencrypted, so the code must withstand guessing without a rate limit."""
HOST: Final = r"[a-z0-9][a-z0-9.-]{0,252}"
KEY_BYTES: Final = 32
_LINE: Final = re.compile(rf"(?P<host>{HOST})(:(?P<port>[0-9]{{1,5}}))?/(?P<code>[a-z0-9]+)")


@dataclass(frozen=True, slots=True)
class Invitation:
    """The address and RPC port of a member, and a secret code that it has issued."""

    host: str
    port: int
    code: str = field(repr=False)

    @property
    def line(self) -> str:
        """The text that users pass on. It contains the secret."""
        port = "" if self.port == RPC_PORT else f":{self.port}"
        return f"{self.host}{port}/{self.code}"

    def sponsor(self) -> Sponsor:
        """Return what a wallet needs to ask the issuer for money."""
        return Sponsor((f"http://{self.host}:{self.port}",), GroupKeys(self.code).key)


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
    """The values that derive from a secret: an invitation's code, or a `key` itself.

    Each invitation has its own keys. The members also share the group's, with which they greet each other. In
    a group from release 0.2, those derive from the code of its only invitation.

    Attributes
    ----------
    key
        Authenticates messages. It does not reveal the code or the fund.
    fund
        The account that holds the money of a group from release 0.2, if the secret is that group's code.
    chain_id
        The chain id of a group with these keys: above the ids in common use, and within what wallets accept.
    """

    def __init__(self, secret: str | bytes) -> None:
        if isinstance(secret, str):
            root = hashlib.scrypt(secret.encode(), salt=b"noria/group/1", n=1 << 14, r=8, p=1, dklen=32)
            self.key = hmac.digest(root, b"messages", "sha256")
        else:
            self.key = root = secret
        self.fund = PrivateKey(hmac.digest(root, b"fund", "sha256"))
        self.chain_id = 2**40 + int.from_bytes(hmac.digest(root, b"chain id", "sha256")[:5], "big")

    def seal(self, body: bytes, answering: bytes = b"") -> bytes:
        """Authenticate a request, or the reply to the request `answering`, which contains a nonce."""
        return seal(self.key, body, answering)

    def unseal(self, message: bytes, answering: bytes = b"") -> bytes:
        """Return the body of a sealed message, or raise `WrongCode`."""
        if (body := unseal(self.key, message, answering)) is None:
            raise WrongCode("the message does not match this code")
        return body

    def mask(self, group_key: bytes) -> bytes:
        """Encrypt or decrypt the group's key. The pad serves for this one value only."""
        pad = hmac.digest(self.key, b"group key", "sha256")
        return bytes(a ^ b for a, b in zip(group_key, pad, strict=True))
