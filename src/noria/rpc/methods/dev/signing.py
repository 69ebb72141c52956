"""Signing messages with the unlocked accounts of a development node."""

from __future__ import annotations

import sys
from typing import Any

from noria.rpc.errors import invalid_params


def sign_message(message: bytes, private_key: bytes) -> bytes:
    """Return the 65-byte EIP-191 personal signature of a message."""
    account = _account()
    from eth_account.messages import encode_defunct

    return bytes(account.sign_message(encode_defunct(message), private_key).signature)


def sign_typed_data(document: dict[str, Any], private_key: bytes) -> bytes:
    """Return the 65-byte EIP-712 signature of a typed document.

    Raises
    ------
    RpcError
        -32602 if the document is not valid EIP-712.
    """
    account = _account()
    try:
        return bytes(account.sign_typed_data(private_key, full_message=document).signature)
    except Exception as error:
        # The library raises many different exception types for invalid documents.
        raise invalid_params(
            f"invalid argument 1: not valid EIP-712 typed data: {str(error)[:200]}"
        ) from None


def _account() -> Any:
    # Import lazily, because eth-account takes a large fraction of a second to load. The import also raises
    # the process's recursion limit, which protects the parsers of untrusted input, so restore it.
    limit = sys.getrecursionlimit()
    try:
        from eth_account import Account
    finally:
        sys.setrecursionlimit(limit)
    return Account
