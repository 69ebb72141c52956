"""Reads quotes and collateral in the forms in which tools and editors save them."""

from __future__ import annotations

import base64
import re
from pathlib import Path
from typing import Final

from noria.attestation.collateral import Collateral
from noria.attestation.quotes import trim_quote
from noria.primitives.decoding import UndecodableText, decode_text
from noria.primitives.errors import BadArgument

_MAX_FILE_BYTES: Final = 1 << 20


def read_quote(path: Path) -> bytes:
    """Read a binary, hexadecimal or Base64 quote, and remove its padding."""
    return trim_quote(_binary(_content(path), path, "a quote"))


def read_collateral(path: Path) -> bytes:
    """Read collateral as JSON, or as RLP in any form that `read_quote` accepts. Return the RLP."""
    content = _content(path)
    if isinstance(content, str) and content.startswith("{"):
        return Collateral.from_json(content).encode()
    return _binary(content, path, "collateral")


def _content(path: Path) -> bytes | str:
    """Return a text file's text, or any other file's bytes."""
    try:
        with path.expanduser().open("rb") as file:
            data = file.read(_MAX_FILE_BYTES + 1)
    except (OSError, RuntimeError) as error:
        raise BadArgument(f"cannot read {path}: {getattr(error, 'strerror', error)}") from None
    if len(data) > _MAX_FILE_BYTES:
        raise BadArgument(f"{path} is larger than 1 MiB, so it is neither a quote nor collateral")
    try:
        return decode_text(data).strip()
    except UndecodableText:
        return data


def _binary(content: bytes | str, path: Path, what: str) -> bytes:
    if isinstance(content, bytes):
        return content
    text = "".join(content.split()).strip('"')
    digits = text.lower().removeprefix("0x")
    if re.fullmatch("[0-9a-f]*", digits):
        if len(digits) % 2:
            raise BadArgument(f"{path} has an odd number of hexadecimal digits: copy it again")
        return bytes.fromhex(digits)
    try:
        return base64.b64decode(text, validate=True)
    except ValueError:
        raise BadArgument(f"{path} is not {what}: its text is neither hexadecimal nor Base64") from None
