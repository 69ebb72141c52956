"""Inputs above ``INPUT_MAX``, which certificates list as chunks under the fork ``science`` (protocol 4.5)."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from noria.consensus.certificates.certificate import Certificate, WrongInput
from noria.consensus.parameters import LARGE_INPUT_BYTES_MAX, ChainParameters
from noria.work.units.ids import blob_id

CHUNK_BYTES_MAX: Final = 256 << 10


def split_input(parts: Iterable[bytes]) -> tuple[bytes, ...]:
    """Cut each part of an input separately, so that a shared part gives the same chunks at any offset."""
    return tuple(
        part[at : at + CHUNK_BYTES_MAX] for part in parts for at in range(0, len(part), CHUNK_BYTES_MAX)
    )


def check_chunks(parameters: ChainParameters, certificate: Certificate, chunks: Sequence[bytes]) -> None:
    """Check the chunks that a certificate lists. The caller has matched each one with its id (protocol 4.5).

    Raises
    ------
    WrongInput
        If they do not form a large input with the certificate's id. The proposer signed the list, so the
        block is invalid.
    """
    size = sum(map(len, chunks))
    if not parameters.input_bytes_max < size <= LARGE_INPUT_BYTES_MAX:
        raise WrongInput(
            f"an input in chunks has {parameters.input_bytes_max + 1} to {LARGE_INPUT_BYTES_MAX} bytes,"
            f" not {size}"
        )
    if not all(0 < len(chunk) <= CHUNK_BYTES_MAX for chunk in chunks):
        raise WrongInput(f"a chunk is empty or longer than {CHUNK_BYTES_MAX} bytes")
    if blob_id(b"".join(chunks)) != certificate.input_id:
        raise WrongInput(f"the chunks do not form input {certificate.input_id.hex()}")
