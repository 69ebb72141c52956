"""The miner's interface to the language models that it offers. The node supplies the implementation."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import Protocol

from noria.market.messages import ModelList, Models
from noria.network.peers import PeerId
from noria.work.pool.prompts import PromptReuse
from noria.work.workers import ProgramSource


@dataclass(frozen=True, slots=True)
class OfferedModel:
    """A model with the size of its files, which workers share, and of each unit's largest context."""

    source: ProgramSource
    file_bytes: int
    context_bytes: int


class ModelOffers(Protocol):
    """The installed models that fit in the miner's memory."""

    def get(self, program: bytes) -> OfferedModel | None:
        """Return a model that was on offer at the last `refresh`."""

    def fit(self, units: Collection[OfferedModel], reserved_bytes: int = 0) -> bool:
        """Return whether units of these models fit in memory beside the prompt caches and native calls."""

    def reuse(self, requester: bytes, program: bytes, input: bytes) -> PromptReuse:
        """Return a unit's access to the workers' prompt caches."""

    async def refresh(self) -> None:
        """Find the models that were installed or removed."""

    async def answer(self, request: Models, peer: PeerId) -> ModelList:
        """List the models, and begin to install the requested one if that is allowed."""
