"""Keep the secrets of this process's environment out of calls, in the sandbox and in jails.

A script reads a password into its settings, and a function uses one other field of them. The whole object is
copied, so miners would read the password. The search therefore looks at the bytes that are about to be sent,
whatever object they come from. It misses a secret that the script has encoded, or has read from a file.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from functools import lru_cache
from typing import TYPE_CHECKING, Final
from urllib.parse import unquote

from noria.functions.capture.large.stored import StoredValue
from noria.functions.capture.origins import CannotTravel
from noria.primitives.internet.credentials import credential_in

if TYPE_CHECKING:
    from noria.functions.preludes.call_setup import CallSetup

SECRET: Final = re.compile(
    # Sort, partition and public keys and MAX_TOKENS are plain settings. Azure calls a secret a primary key.
    r"(?<!(?<![A-Z])SORT_)(?<!PARTITION_)(?<!PUBLIC_)KEY(?!BOARD|MAP|RING|WORD)"
    r"|TOKEN(?!IZER|(?<=MAX_TOKEN)S$)|SECRET|PASSW|PASSPHRASE|CREDENTIAL|_PASS$|_PWD$",
    re.IGNORECASE,
)
URL_WITH_PASSWORD: Final = re.compile(r"://[^/:@\s]*:([^/@\s]+)@")
LENGTH_MIN: Final = 6
"""A shorter value, such as ``true``, occurs in any call by chance."""
SECRET_HASH_BYTES: Final = 2
"""So short a hash overlooks one change in 65,536, but fits too many guesses to reveal a token."""
WORD_LENGTH_MAX: Final = 15
NAMES_IN_CODE: Final = (b"password", b"passwd", b"secret", b"secrets")
"""Ordinary code has ``password=password`` and ``password=secrets.token_hex()``."""


def secret_variables() -> dict[str, str]:
    """Return the variables of this process that hold secrets."""
    return {name: value for name, value in os.environ.items() if is_secret(name, value)}


@lru_cache(maxsize=1024)
def is_secret(name: str, value: str) -> bool:
    """Return whether a variable holds a secret."""
    if URL_WITH_PASSWORD.search(value) or credential_in(os.fsencode(value)):
        return True
    # A variable such as KEY_FILE only says where a secret is.
    return bool(SECRET.search(name)) and not (value.startswith("/") and os.access(value, os.F_OK))


def secrets_for_files() -> dict[bytes, str]:
    """Return the secrets to look for in files, with their variables' names."""
    return {
        pattern: name
        for name, value in secret_variables().items()
        for data in map(os.fsencode, _secrets_in(value))
        for pattern in (_as_password(data) if _is_word(data) else [data])
    }


class SecretSearch:
    """Searches encoded values for the secrets that this process has now, except for those in `setup`."""

    def __init__(self, setup: CallSetup) -> None:
        self._patterns = {
            pattern: name
            for name, value in sorted(secret_variables().items())
            for secret in _secrets_in(value)
            if not any(secret in sent or secret in unquote(sent) for _, sent in setup.env)
            for pattern in _patterns(secret)
        }

    def refuse(self, what: str, pieces: Iterable[bytes | StoredValue]) -> None:
        """Raise `CannotTravel` if a piece of the value `what` holds a secret. No message shows the secret."""
        for piece in pieces if self._patterns else ():
            for pattern, name in self._patterns.items():
                if pattern in piece:
                    raise CannotTravel(
                        what,
                        f"it holds the value of your variable {name}, which miners would read",
                        f'leave that out, or send it on purpose with env={{"{name}": os.environ["{name}"]}}',
                        "",
                    )


def _secrets_in(value: str) -> list[str]:
    """Return a value and its URLs' passwords, which a script may have parsed into its settings."""
    found = [value.strip(), *map(unquote, URL_WITH_PASSWORD.findall(value))]
    return [each for each in found if len(each) >= LENGTH_MIN]


def _patterns(secret: str) -> list[bytes]:
    """Return the bytes that reveal a secret, also inside a longer text such as a header or a URL."""
    data = os.fsencode(secret)
    if _is_word(data):
        # Code has such words by chance, so only a whole string counts, or a password's place in the address
        # of a database. Both tiers put a string's length first.
        return [bytes([len(data)]) + data, *_as_password(data)]
    return [data]


def _as_password(word: bytes) -> list[bytes]:
    return [b":%s@" % word] + ([] if word in NAMES_IN_CODE else [b"password=" + word])


def _is_word(data: bytes) -> bool:
    return len(data) <= WORD_LENGTH_MAX and (data.isdigit() or (data.isalpha() and data.islower()))
