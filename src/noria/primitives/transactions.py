"""Signing of Ethereum transactions."""

from collections.abc import Mapping
from typing import Any

from noria.primitives import rlp
from noria.primitives.hashes import keccak256
from noria.primitives.keys import PrivateKey


def sign_transaction(fields: Mapping[str, Any], key: PrivateKey) -> bytes:
    """Sign a transaction and return its network encoding.

    Parameters
    ----------
    fields
        The complete transaction under its JSON-RPC field names, with integers and bytes as values.
        ``type`` is 0 (EIP-155, the default), 1 (EIP-2930) or 2 (EIP-1559). An empty ``to`` creates a
        contract. ``accessList`` is optional.
    key
        The sender's key.
    """
    kind, chain_id = fields.get("type", 0), fields["chainId"]
    fees = ("maxPriorityFeePerGas", "maxFeePerGas") if kind == 2 else ("gasPrice",)
    body = _integers(*(fields[name] for name in ("nonce", *fees, "gas")))
    body += [fields["to"], *_integers(fields["value"]), fields["data"]]
    if kind == 0:
        parity, r, s = _sign(rlp.encode(body + _integers(chain_id, 0, 0)), key)
        return rlp.encode(body + _integers(35 + 2 * chain_id + parity, r, s))
    body = _integers(chain_id) + body
    body.append([[entry["address"], entry["storageKeys"]] for entry in fields.get("accessList", ())])
    prefix = bytes([kind])
    return prefix + rlp.encode(body + _integers(*_sign(prefix + rlp.encode(body), key)))


def _sign(payload: bytes, key: PrivateKey) -> tuple[int, int, int]:
    """Return the signature's ``y_parity``, ``r`` and ``s``."""
    signature = key.sign(keccak256(payload))
    return signature[64], int.from_bytes(signature[:32]), int.from_bytes(signature[32:64])


def _integers(*values: int) -> list[rlp.RlpItem]:
    return [rlp.integer_to_bytes(value) for value in values]
