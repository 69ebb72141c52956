"""Tell which random generators continue from call to call, because one worker keeps them."""

from __future__ import annotations

import sys

from noria.native.image.build import ModuleImage
from noria.native.image.history import kept_variables
from noria.native.image.origins import namespace
from noria.native.image.sink import PickleChunk


class SoleWorker:
    """The kept layers of the only worker of a local executor, for as long as they hold a generator."""

    def __init__(self) -> None:
        self._layers: list[PickleChunk] = []
        self._owner: object = None

    def continues(self, image: ModuleImage, pool: int, generators: set[bytes]) -> bool:
        """Note the next call, and return whether it finds the previous one's layers and generators."""
        # Other packages need another jail.
        owner = pool, image.needs.requirements.packages, generators
        is_loaded = owner == self._owner and image.kept[: len(self._layers)] == self._layers
        self._layers = image.kept if generators else []
        self._owner = owner if generators else None
        return is_loaded


def passing_values(image: ModuleImage, *, is_pool: bool) -> list[object]:
    """Return the values of the variables that each unit gets afresh."""
    variables = kept_variables(image.reach, is_pool=is_pool)
    kept = {id(namespace(sys.modules.get(one.module)).get(one.name)) for one in variables}
    return [value for value in image.reach.values if id(value) not in kept]
