"""A library's compiled function travels by its name if it has no pickle."""

import pkgutil

import pytest
from msgspec import _core as library

from noria.native.image.origins import ModuleTransferPolicy
from noria.native.image.reducers import PickleDependencies, reduce_object


class Handle:
    __module__ = library.__name__
    __slots__ = ()

    def __reduce__(self):
        raise TypeError("it has no pickle")


class BoostFunction(Handle):
    __module__ = library.__name__

    def __get__(self, instance, owner):
        return self


def test_only_a_function_that_its_library_holds_is_sent_by_name(monkeypatch):
    monkeypatch.setattr(library, "parse", BoostFunction(), raising=False)
    monkeypatch.setattr(library, "handle", Handle(), raising=False)
    notes = PickleDependencies()
    origins = ModuleTransferPolicy(())
    assert reduce_object(library.parse, notes, origins) == (pkgutil.resolve_name, ("msgspec._core:parse",))
    assert notes.imports == {"msgspec._core"}
    for value in library.handle, BoostFunction():
        with pytest.raises(TypeError, match="no pickle"):
            reduce_object(value, notes, origins)
