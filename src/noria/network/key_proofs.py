"""Messages with which one running node proves to another that both hold the same miner key (protocol 8).

A proof is an HMAC under the secret key over the asker's random nonce. A stranger can neither create a proof
nor replay one of a node that has stopped. The miner key itself signs nothing.
"""

from __future__ import annotations

import hmac
from dataclasses import dataclass
from typing import Final

from noria.consensus.wire import Reader, integer_to_bytes
from noria.network.discovery.peer_lists import SocketAddress, read_peer_id, read_sockets
from noria.network.peers import PeerId
from noria.primitives import rlp
from noria.primitives.types import HASH_BYTES, Hash32

TAG: Final = b"noria/key-proof/1"
NONCE_BYTES: Final = 16
KEY_PROOF_BYTES_MAX: Final = 160


@dataclass(frozen=True, slots=True)
class KeyHolder:
    """One run of a node with a miner key.

    Attributes
    ----------
    run
        A random ID of `NONCE_BYTES` bytes. By it, a node recognises its own proof.
    is_signing
        Whether the node has passed its check at start-up.
    started_milliseconds
        The Unix time of the node's start.
    addresses
        At most four addresses of the node.
    """

    run: bytes
    is_signing: bool
    started_milliseconds: int
    addresses: tuple[SocketAddress, ...]

    def precedes(self, other: KeyHolder) -> bool:
        """Return whether `other` must stop. A signing node precedes a starting one, whatever their clocks."""
        if self.run == other.run:
            return False
        if self.is_signing != other.is_signing:
            return self.is_signing
        return (self.started_milliseconds, self.run) < (other.started_milliseconds, other.run)


def encode_challenge(target: PeerId, nonce: bytes) -> bytes:
    """Encode a request that the peer `target` should answer."""
    return rlp.encode([target.encode(), nonce])


def decode_challenge(data: bytes) -> tuple[PeerId, bytes]:
    """Return a request's target and nonce, or raise `InvalidMessage`."""
    reader = Reader.open(data, "key challenge", max_bytes=KEY_PROOF_BYTES_MAX)
    challenge = read_peer_id(reader), reader.fixed("nonce", NONCE_BYTES)
    reader.close()
    return challenge


def encode_proof(holder: KeyHolder, secret: bytes, genesis_root: Hash32, nonce: bytes) -> bytes:
    """Encode a response as an RLP list of the holder's fields and their HMAC."""
    fields: list[rlp.RlpItem] = [
        holder.run,
        integer_to_bytes(int(holder.is_signing)),
        integer_to_bytes(holder.started_milliseconds),
        [address.packed for address in holder.addresses],
    ]
    return rlp.encode(
        [*fields, hmac.digest(secret, TAG + genesis_root + nonce + rlp.encode(fields), "sha256")]
    )


def decode_proof(data: bytes, secret: bytes, genesis_root: Hash32, nonce: bytes) -> KeyHolder | None:
    """Return the holder, or `None` if the key or the nonce differs. Raise `InvalidMessage` for a bad form."""
    reader = Reader.open(data, "key proof", max_bytes=KEY_PROOF_BYTES_MAX)
    holder = KeyHolder(
        run=reader.fixed("run", NONCE_BYTES),
        is_signing=bool(reader.integer("is_signing", 8)),
        started_milliseconds=reader.integer("started_milliseconds", 64),
        addresses=read_sockets(reader),
    )
    reader.fixed("hmac", HASH_BYTES)
    reader.close()
    return holder if hmac.compare_digest(data, encode_proof(holder, secret, genesis_root, nonce)) else None
