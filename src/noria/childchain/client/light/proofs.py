"""Questions to a node of a child, which may lie. A false or missing answer raises `ChainAccessError`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, Final

import msgspec

from noria._core import Account, InvalidEncoding, InvalidProof, decode_header, verify_state_proof
from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import ChainAccess, ChainAccessError
from noria.bindings.access_json import decode_bytes, decode_number
from noria.childchain.directory import NodeStanding
from noria.childchain.hub.batch_search import find_batch
from noria.childchain.hub.views import ChildState, read_outbox_root
from noria.childchain.messages import LISTED_MESSAGES_MAX, OUTBOX_DEPTH, Batch, Message
from noria.execution.system_contracts import GATEWAY
from noria.primitives.hashes import keccak256
from noria.primitives.hexes import format_data
from noria.primitives.types import ADDRESS_BYTES, HASH_BYTES, UINT256_MAX, Address, Hash32

TRIE_DEPTH_MAX: Final = 65
"""An account's key has 64 nibbles, and each node above its leaf uses at least one."""
OUTBOX_SLOT: Final = (3).to_bytes(32)
"""Where `Gateway` counts its messages."""
_TriePath = Annotated[list[str], msgspec.Meta(max_length=TRIE_DEPTH_MAX)]
_Index = Annotated[int, msgspec.Meta(ge=0, lt=2**OUTBOX_DEPTH)]


@dataclass(frozen=True, slots=True)
class ProvenMessage:
    """A message's `path` to the outbox root of batch `n`. `pending` is that batch until it is final."""

    message: Message
    n: int
    path: tuple[Hash32, ...]
    pending: Batch | None


class _SlotNodesJson(msgspec.Struct):
    """The trie nodes from an account's storage root to one slot."""

    proof: _TriePath


class _TrieNodesJson(msgspec.Struct):
    """The trie nodes in the answer to ``eth_getProof``."""

    accountProof: _TriePath
    storageProof: Annotated[list[_SlotNodesJson], msgspec.Meta(max_length=1)]


class _MessageProofJson(msgspec.Struct, rename={"sender": "from"}):
    """The answer to ``noria_messageProof``."""

    sender: str
    chain: int
    to: str
    value: str
    batch: int | None
    path: Annotated[list[str], msgspec.Meta(min_length=OUTBOX_DEPTH, max_length=OUTBOX_DEPTH)] | None


class _UnclaimedJson(msgspec.Struct):
    """The answer to ``noria_unclaimedMessages``."""

    batches: int
    count: int
    indices: Annotated[list[_Index], msgspec.Meta(max_length=LISTED_MESSAGES_MAX)]


async def prove_custody(node: RpcAccess, state: ChildState, account: Address) -> None:
    """Check that a node has an account's state after the hub's last batch, and admits no false batch."""
    verdict = await node.ask("noria_child", kind=NodeStanding)
    if verdict.fault is not None or verdict.safe < state.last:
        raise ChainAccessError(f"it has not accepted all {state.batches} batches")
    await prove_code(node, state, account)


async def prove_code(node: RpcAccess, state: ChildState, account: Address) -> bytes:
    """Return an account's code after the hub's last batch."""
    proven, _ = await _prove_account(node, state.last, state.last_hash, account, [])
    code = decode_bytes(await node.ask("eth_getCode", format_data(account), hex(state.last), kind=str))
    if keccak256(code) != proven.code_hash:
        raise ChainAccessError("its code of the recipient is false")
    return code


async def _prove_account(
    node: RpcAccess, number: int, block_hash: bytes, account: Address, slots: list[bytes]
) -> tuple[Account, list[bytes]]:
    header = await node.raw_header(number)
    if header is None or keccak256(header) != block_hash:
        raise ChainAccessError(f"it lacks the committed block {number}")
    keys = [format_data(each) for each in slots]
    proof = await node.ask("eth_getProof", format_data(account), keys, hex(number), kind=_TrieNodesJson)
    paths = (proof.accountProof, *(each.proof for each in proof.storageProof))
    nodes = [decode_bytes(each) for path in paths for each in path]
    try:
        return verify_state_proof(decode_header(header).state_root, account, slots, nodes)
    except (InvalidEncoding, InvalidProof) as error:
        raise ChainAccessError(f"its proof of the account {format_data(account)} is false") from error


async def prove_message(
    node: RpcAccess, main: ChainAccess, child: int, state: ChildState, index: int
) -> ProvenMessage:
    """Return a message that one of the hub's batches holds."""
    found = await node.ask("noria_messageProof", hex(index), kind=_MessageProofJson | None)
    if found is None or found.path is None or not 0 < (found.batch or 0) <= state.batches:
        raise ChainAccessError(f"it knows no batch with withdrawal {index}")
    sender = Address(decode_bytes(found.sender, ADDRESS_BYTES))
    to = Address(decode_bytes(found.to, ADDRESS_BYTES))
    message = Message(index, sender, found.chain, to, decode_number(found.value))
    path = tuple(Hash32(decode_bytes(each, HASH_BYTES)) for each in found.path)
    pending = None
    if found.batch <= state.final:
        root = await read_outbox_root(main, child, found.batch)
    elif pending := await find_batch(main, child, lambda batch: batch.n - found.batch, state.created):
        root = pending.outbox_root
        # Every later root covers the message too. By naming the newest, a node could delay a claim for ever.
        _, (count,) = await _prove_account(node, pending.first - 1, pending.before, GATEWAY, [OUTBOX_SLOT])
        if index < int.from_bytes(count):
            raise ChainAccessError(f"withdrawal {index} is older than batch {pending.n}, which it names")
    else:
        raise ChainAccessError(f"the main chain does not show batch {found.batch}")
    is_encodable = all(0 <= each <= UINT256_MAX for each in (message.chain, message.value))
    if not is_encodable or message.root(path) != root:
        raise ChainAccessError(f"its proof of withdrawal {index} is false")
    return ProvenMessage(message, found.batch, path, pending)


async def list_unclaimed(
    node: RpcAccess, state: ChildState, account: Address, index: int | None
) -> list[int]:
    """Return the indices of an account's unclaimed messages, or just `index` if a batch holds that.

    Nothing proves that the list is complete.
    """
    found = await node.ask("noria_unclaimedMessages", format_data(account), kind=_UnclaimedJson)
    if found.batches < state.batches:
        raise ChainAccessError(f"it has not accepted batch {state.batches}")
    if index is not None:
        return [index] if index < min(found.count, 2**OUTBOX_DEPTH) else []
    if len(found.indices) == LISTED_MESSAGES_MAX:
        raise ChainAccessError(f"it lists only the first {LISTED_MESSAGES_MAX} withdrawals")
    return sorted(set(found.indices))
