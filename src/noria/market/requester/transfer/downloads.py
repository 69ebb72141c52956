"""Fetch outputs and native files from a miner. The channel keeps what has arrived, so a download resumes.

Miners that announce the same output each send a part of it, the quicker one more. A receipt shows an output's
id to anyone, so a miner that has not sent all of it must prove that it has the bytes.
"""

from __future__ import annotations

import secrets
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping
from functools import partial
from typing import Any, Final

from noria.market.messages import (
    Piece,
    ProveOutput,
    Read,
    ReadChunks,
    Result,
    possession_proof,
)
from noria.market.requester.transfer.assembly import Assembly
from noria.market.requester.transfer.line import TransferProgress
from noria.market.requester.transfer.mover import SILENCE_SECONDS, Mover, TransferStep
from noria.market.requester.verification.claim_checks import InvalidClaim
from noria.work.units.ids import BlobId, blob_id

OTHERS_SECONDS: Final = 5.0
"""After this wait, a miner also sends the last pieces that another has taken on. A piece needs about 1 s."""
SAMPLE_BYTES: Final = 4 << 10


class Downloader:
    """The downloads from one miner."""

    def __init__(self, mover: Mover) -> None:
        self._mover = mover
        self._channel = mover.channel
        self._flow = mover.channel.down
        self._claimant = mover.channel.claimant

    # ------------------------------------------------------------ outputs

    async def fetch_output(self, result: Result, known: Callable[[], bytes | None] = lambda: None) -> bytes:
        """Return the output with a result's id. `known` returns it if this machine already has it."""
        miner = self._claimant.miner
        assembly = self._assembly_of(result)
        while (output := known()) is None:
            self._channel.downloads[result.number, None] = assembly
            if assembly.has_gaps:
                await self._fill_gaps(result.number, assembly, lambda: known() is None)
            elif assembly.missing_bytes:
                if not await assembly.wait_for_requests(OTHERS_SECONDS):
                    assembly = assembly.copy()
            elif (output := assembly.data) is not None:
                break
            else:
                # Some miner has sent a wrong piece. Each now completes its own, which shows who it was.
                assembly = assembly.copy(only_from=miner)
                if not assembly.missing_bytes:
                    raise _wrong_output(result)
        own = assembly.pieces_from(miner)
        if not all(output.startswith(data, offset) for offset, data in own.items()):
            raise _wrong_output(result)
        if sum(map(len, own.values())) < len(output):
            await self._demand_proof(result, output)
        self._channel.downloads.pop((result.number, None), None)
        return output

    def _assembly_of(self, result: Result) -> Assembly:
        key = result.output_id, result.output_bytes
        assembly = self._channel.downloads.get((result.number, None))
        if assembly is not None and (assembly.blob, assembly.size) == key:
            return assembly
        return self._channel.line.outputs.setdefault(key, Assembly(*key))

    async def _fill_gaps(self, number: int, assembly: Assembly, is_needed: Callable[[], bool]) -> None:
        with self._flow.transfer(assembly.missing_bytes, assembly) as transfer:
            steps = self._pieces(assembly, partial(self._read_piece, number, None, assembly, transfer))
            await self._mover.run(self._flow, transfer, steps, is_needed)

    async def _demand_proof(self, result: Result, output: bytes) -> None:
        claimant = self._claimant
        # A proof does not wait for the flow's turn, or no result would end before the last download.
        async with self._channel.proofs:
            request = ProveOutput(claimant.job, claimant.index, result.number)
            proof = await self._mover.connection.ask(request, Piece, timeout_seconds=SILENCE_SECONDS)
        if proof.data != possession_proof(claimant.miner, output):
            raise InvalidClaim(f"it does not have the output that its receipt of unit {result.number} names")

    # ------------------------------------------------------------ native files

    async def fetch_chunks(
        self,
        number: int,
        missing: Mapping[BlobId, int],
        store: Callable[[dict[BlobId, bytes]], Awaitable[None]],
        is_needed: Callable[[], bool],
    ) -> None:
        """Download chunks of a unit's files, check them and pass them to `store`, while they are needed."""
        begun = self._channel.downloads
        claimant = self._claimant

        async def read_whole(batch: dict[BlobId, int]) -> None:
            request = ReadChunks(claimant.job, claimant.index, number, list(batch))
            data = (await self._mover.ask(self._flow, request, Piece)).data
            chunks = {}
            offset = 0
            for chunk, size in batch.items():
                chunks[chunk] = data[offset : offset + size]
                offset += size
            if len(data) != offset or any(blob_id(each) != chunk for chunk, each in chunks.items()):
                raise _wrong_file(number)
            for chunk, size in batch.items():
                self._flow.on_moved(transfer, (number, chunk), size, size)
            await store(chunks)

        async def read_part(chunk: BlobId, assembly: Assembly, offset: int, size: int) -> None:
            await self._read_piece(number, chunk, assembly, transfer, offset, size)
            if not assembly.missing_bytes:
                begun.pop((number, chunk), None)
                if assembly.data is None:
                    raise _wrong_file(number)
                await store({chunk: assembly.data})

        def steps() -> Iterator[TransferStep]:
            for batch in self._mover.batches(self._flow, missing):
                size = sum(batch.values())
                if len(batch) > 1 or size <= self._flow.piece_bytes:
                    yield TransferStep(size, read_whole(batch))
                else:
                    (chunk,) = batch
                    assembly = begun.setdefault((number, chunk), Assembly(chunk, size))
                    yield from self._pieces(assembly, partial(read_part, chunk, assembly))

        with self._flow.transfer(sum(missing.values())) as transfer:
            await self._mover.run(self._flow, transfer, steps(), is_needed)

    async def check_sample(self, number: int, chunk: BlobId, data: bytes) -> None:
        """Raise `InvalidClaim` unless the miner has a random piece of a chunk that another has sent."""
        claimant = self._claimant
        offset = secrets.choice(range(0, len(data), SAMPLE_BYTES))
        request = Read(claimant.job, claimant.index, number, offset, chunk, SAMPLE_BYTES)
        if (await self._mover.ask(self._flow, request, Piece)).data != data[offset : offset + SAMPLE_BYTES]:
            raise _wrong_file(number)

    # ------------------------------------------------------------ pieces

    def _pieces(
        self, assembly: Assembly, read: Callable[[int, int], Coroutine[Any, Any, None]]
    ) -> Iterator[TransferStep]:
        while assembly.has_gaps:
            offset, size = assembly.reserve(self._flow.piece_bytes)
            yield TransferStep(size, read(offset, size), partial(assembly.release, offset, size))

    async def _read_piece(
        self,
        number: int,
        chunk: BlobId | None,
        assembly: Assembly,
        transfer: TransferProgress,
        offset: int,
        size: int,
    ) -> None:
        claimant = self._claimant
        request = Read(claimant.job, claimant.index, number, offset, chunk, size)
        data = (await self._mover.ask(self._flow, request, Piece)).data
        if len(data) != size and chunk is not None:
            raise _wrong_file(number)
        if len(data) != size:
            raise InvalidClaim(f"the output of unit {number} does not have the announced length")
        assembly.add(offset, data, claimant.miner)
        self._flow.on_moved(transfer, (number, chunk), size, assembly.size)


def _wrong_output(result: Result) -> InvalidClaim:
    return InvalidClaim(f"the output of unit {result.number} does not match its receipt")


def _wrong_file(number: int) -> InvalidClaim:
    return InvalidClaim(f"a file of unit {number} does not match its receipt")
