"""The miner's answers to requests for the outputs and files of released results."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from noria.market.messages import PIECE_BYTES_MAX, Piece, ProveOutput, Read, ReadChunks, possession_proof
from noria.market.miner.admission import Declined
from noria.market.miner.assignment import Assignment
from noria.market.miner.context import MinerContext
from noria.market.miner.native import NativeHost
from noria.market.miner.units import UnacknowledgedResult
from noria.primitives.types import Hash32
from noria.work.blobs.errors import BlobStoreError
from noria.work.units.ids import BlobId


class OutputServer:
    """Serves the results that a requester has not acknowledged. `host` returns the keeper of native ones."""

    def __init__(self, context: MinerContext, host: Callable[[], NativeHost]) -> None:
        self._outputs = context.uploads.outputs
        self._miner = context.signer.key.address
        self._host = host
        # Proofs run one at a time, because each holds a whole output in memory.
        self._proving = asyncio.Lock()

    async def answer(self, request: Read | ReadChunks | ProveOutput, assignment: Assignment) -> Piece:
        """Return the requested bytes, or raise `Declined`."""
        pending = assignment.results.get(request.number)
        if pending is None:
            raise Declined("malformed", f"unit {request.number} has no unacknowledged result")
        if isinstance(request, ProveOutput):
            return Piece(await self._proof(assignment, pending))
        if isinstance(request, ReadChunks):
            return Piece(await self._chunks(assignment, pending, request.chunks))
        size = request.size or PIECE_BYTES_MAX
        if request.chunk is None:
            return Piece(await self._output(assignment, pending, request.offset, size))
        chunk = await self._chunks(assignment, pending, [request.chunk])
        return Piece(chunk[request.offset : request.offset + size])

    async def _proof(self, assignment: Assignment, pending: UnacknowledgedResult) -> bytes:
        async with self._proving:
            if not pending.proof:
                output = await self._output(assignment, pending, 0, pending.result.output_bytes)
                pending.proof = await asyncio.to_thread(possession_proof, self._miner, output)
        return pending.proof

    async def _chunks(
        self, assignment: Assignment, pending: UnacknowledgedResult, chunks: list[bytes]
    ) -> bytes:
        if not assignment.is_native:
            raise Declined("malformed", "only the results of native units have chunks")
        return await self._host().read_chunks(assignment.job.requester, pending.unit, chunks)

    async def _output(
        self, assignment: Assignment, pending: UnacknowledgedResult, offset: int, size: int
    ) -> bytes:
        if (output := pending.result.output) is not None:
            return output[offset : offset + size]
        if assignment.is_native:
            return await self._host().read_output(assignment.job.requester, pending.unit, offset, size)
        blob = BlobId(Hash32(pending.result.output_id))
        try:
            return await asyncio.to_thread(self._outputs.read, assignment.record.id, blob, offset, size)
        except BlobStoreError as error:
            raise Declined("busy", f"the output cannot be read: {type(error).__name__}") from error
