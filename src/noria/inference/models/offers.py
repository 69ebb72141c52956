"""The models that a miner offers: the installed ones that fit in its memory."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from typing import Final

import structlog

from noria._core import ModelPlan
from noria.inference.models.errors import ModelProblem
from noria.inference.models.store import ModelStore
from noria.inference.models.transfer import install_from_peers, is_local_peer
from noria.market.messages import MODELS_MAX, REASON_CHARACTERS_MAX, ModelList, Models
from noria.market.miner.model_offers import OfferedModel
from noria.network.peers import PeerId
from noria.network.transport import TransportProtocol
from noria.primitives.background import BackgroundTasks
from noria.primitives.types import Hash32
from noria.work.ids import ProgramId

INSTALLED_MAX: Final = 16
"""A miner with this many models installs no more on request."""

_log = structlog.get_logger(__name__)


class OfferedModels:
    """Follows a store that other processes change. Use it from one event loop.

    Parameters
    ----------
    store
        The installed models.
    memory_bytes
        The memory for the weights and contexts of all running units.
    install_through
        The transport through which peers on this machine may send further models; None to refuse them.
    """

    def __init__(
        self, store: ModelStore, memory_bytes: int, install_through: TransportProtocol | None = None
    ) -> None:
        self._store, self._memory_bytes, self._transport = store, memory_bytes, install_through
        self._found: dict[bytes, OfferedModel | str] = {}
        """Each installed model, or the reason why it is not offered."""
        self._scanning = asyncio.Lock()
        self._scans = 0
        self._installs = BackgroundTasks("models")
        self._failed: tuple[PeerId, bytes] | None = None
        self._failure = ""

    async def close(self) -> None:
        """Cancel an installation."""
        await self._installs.stop()

    def get(self, program: bytes) -> OfferedModel | None:
        """Return a model that was on offer at the last `refresh`."""
        found = self._found.get(program)
        return found if isinstance(found, OfferedModel) else None

    def fit(self, units: Collection[OfferedModel], reserved_bytes: int = 0) -> bool:
        """Return whether units of these models fit in memory together, beside what native calls reserve."""
        files = {model.source.id: model.file_bytes for model in units}
        contexts = sum(model.context_bytes for model in units)
        return sum(files.values()) + contexts + reserved_bytes <= self._memory_bytes

    async def refresh(self) -> None:
        """Read the store. Callers that wait at the same time share one scan."""
        begun = self._scans
        async with self._scanning:
            if self._scans == begun:
                self._scans += 1
                self._found = await asyncio.to_thread(self._scan)

    def _scan(self) -> dict[bytes, OfferedModel | str]:
        found: dict[bytes, OfferedModel | str] = {}
        for model in self._store.installed()[:MODELS_MAX]:
            program, problem = model.program_id, ""
            try:
                offer = OfferedModel(
                    model.source, model.size_bytes, ModelPlan(model.model_path).context_bytes
                )
            except (OSError, ValueError):
                problem = "the model's file is damaged: install it again"
            else:
                if not self.fit([offer]):
                    needed, have = (offer.file_bytes + offer.context_bytes) >> 20, self._memory_bytes >> 20
                    problem = f"the model needs {needed} MiB of memory, and the miner can spare {have} MiB"
            found[program] = problem or offer
            if found[program] == self._found.get(program):
                continue
            if problem:
                _log.warning("model_not_offered", model=model.name, reason=problem)
            else:
                _log.info("model_offered", model=model.name, program=program.hex())
        return found

    async def answer(self, request: Models, peer: PeerId) -> ModelList:
        """List the models, and begin to install the requested one if that is allowed."""
        await self.refresh()
        models, wanted = [program for program in self._found if self.get(program)], request.install
        if wanted is None or wanted in models:
            return ModelList(models)
        if isinstance(problem := self._found.get(wanted), str):
            return ModelList(models, problem=problem)
        if self._transport is None or not is_local_peer(self._transport.peers(), peer):
            return ModelList(models)
        if self._failed == (peer, wanted):
            return ModelList(models, problem=self._failure)
        if len(self._found) >= INSTALLED_MAX:
            return ModelList(models, problem=f"the miner has {len(self._found)} models: remove one first")
        if not self._installs:
            self._installs.spawn(self._install(self._transport, peer, ProgramId(Hash32(wanted))))
        return ModelList(models, installing=True)

    async def _install(self, transport: TransportProtocol, peer: PeerId, program: ProgramId) -> None:
        try:
            await install_from_peers(transport, [peer], program, self._store)
        except ModelProblem as error:
            _log.warning("model_not_installed", program=program.hex(), reason=str(error))
            self._failed, self._failure = (peer, program), str(error)[:REASON_CHARACTERS_MAX]
