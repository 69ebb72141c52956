"""Changes the list of programs that a network's reporters run."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from noria.execution.spec.chain_spec import ChainSpec
from noria.primitives.types import Hash32


def with_programs(file: Path, programs: tuple[Hash32, ...] | None) -> ChainSpec | None:
    """Return a stored specification with this list, or None if nothing changes."""
    if programs is None or (spec := ChainSpec.load(file, is_stored=True)).reporter_programs == programs:
        return None
    return replace(spec, reporter_programs=programs)
