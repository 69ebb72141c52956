"""The device ``/dev/kdf``, which hashes an application's passwords at native speed."""

from __future__ import annotations

import hashlib
import re
from typing import Final

MEMORY_MAX: Final = 64 << 20
KEY_BYTES_MAX: Final = 1024
HASHES: Final = {b"sha1": (20, 2000), b"sha224": (28, 2000), b"sha256": (32, 2000)}
HASHES.update({b"sha384": (48, 4000), b"sha512": (64, 4000)})
"""The size of each digest, and the fuel for one iteration."""

_REQUEST: Final = re.compile(
    rb"(?:scrypt (N) (N) (N)|pbkdf2 (\w+) (N)) (N) ([0-9a-f]*) ([0-9a-f]*)\n?".replace(b"N", rb"[1-9]\d{0,8}")
)


def derive(request: bytes, fuel: int) -> tuple[int, bytes]:
    """Return the price of a request and its key. An invalid or unaffordable request gets no key."""
    price = 100_000 + 64 * len(request)
    found = _REQUEST.fullmatch(request)
    if found is None or len(found[7]) % 2 or len(found[8]) % 2 or int(found[6]) > KEY_BYTES_MAX:
        return price, b""
    size = int(found[6])
    password = bytes.fromhex(found[7].decode())
    salt = bytes.fromhex(found[8].decode())
    if found[4] in HASHES:
        digest_bytes, each = HASHES[found[4]]
        iterations = int(found[5])
        price += -(-size // digest_bytes) * (iterations * each + 16 * len(salt))
        if price <= fuel:
            return price, hashlib.pbkdf2_hmac(found[4].decode(), password, salt, iterations, size)
    elif found[1]:
        n, r, p = map(int, found.group(1, 2, 3))
        if 128 * r * (n + p + 2) > MEMORY_MAX or n == 1 or n & (n - 1) or n.bit_length() > 16 * r:
            return price, b""
        price += r * p * (4000 * n + 64 * len(salt) + 64 * size + 16_000)
        if price <= fuel:
            return price, hashlib.scrypt(
                password, salt=salt, n=n, r=r, p=p, maxmem=2 * MEMORY_MAX, dklen=size
            )
    return price, b""
