"""Open the tensors and state dictionaries of an untrusted result, which `bootstrap/tensors.py` describes.

Release 0.6.0 returned each as a `Remote`, so its programs call `load()` on them. That still gives a copy.
"""

from __future__ import annotations

import copy
import ctypes
import gc
import pickle
from collections import OrderedDict
from dataclasses import dataclass
from functools import cache
from typing import Any

from noria.client.remote import RemoteType
from noria.native.bootstrap.tensors import check_form, from_form
from noria.work.guest.decoder import MalformedValue
from noria.work.science_guest.libraries import library


class StateDict(OrderedDict[str, Any]):
    """A state dictionary that a call has returned. It is saved and sent as a plain `OrderedDict`."""

    def load(self) -> OrderedDict[str, Any]:
        """Return a plain copy."""
        return copy.deepcopy(_filled(OrderedDict(), self))

    def __reduce__(self) -> tuple[Any, ...]:
        """Name no class of Noria's, which `torch.load` would refuse."""
        return OrderedDict, *super().__reduce__()[1:]

    def __deepcopy__(self, memo: dict[int, Any]) -> OrderedDict[str, Any]:
        """Keep `load`."""
        return _filled(StateDict(), copy.deepcopy(_filled(OrderedDict(), self), memo))


@dataclass(frozen=True, slots=True)
class ReturnedForm:
    """The form of a returned tensor or state dictionary. An invalid one raises `MalformedValue`."""

    name: str
    form: object

    def __post_init__(self) -> None:
        try:
            check_form(self.name, self.form)
        except ValueError as error:
            raise MalformedValue(f"malformed tensor: {error}") from error

    def __reduce__(self) -> tuple[Any, ...]:
        return from_form, (self.name, self.form)

    def pickled(self) -> bytes:
        """Return a pickle of the value for a `Remote`, whose jail may have what this process lacks."""
        return pickle.dumps(self, 5)

    def built(self) -> Any:
        """Return the value, or None if this process has no PyTorch that knows its type of elements."""
        try:
            with library("torch").inference_mode(False):
                return from_form(self.name, self.form)
        except (ImportError, AttributeError):
            return None
        except (ValueError, RuntimeError) as error:
            raise MalformedValue(f"malformed tensor: {error!s:.200}") from error


class HeldTensors:
    """Keeps a result's tensors empty until it is decoded.

    The decoder passes parts to libraries. Iterating over a tensor would turn each byte into an object.
    """

    def __init__(self) -> None:
        self._held: list[tuple[Any, Any]] = []

    def hold(self, value: Any) -> Any:
        """Return what stands for a built value in the result."""
        torch = library("torch")
        _allow_loading(torch)
        RemoteType.opened_classes = torch.Tensor, StateDict
        is_state = type(value) is OrderedDict
        with torch.inference_mode(False):
            for tensor in value.values() if is_state else [value]:
                self._held.append((tensor, tensor.data))
                tensor.data = tensor.new_empty(0)
        return _filled(StateDict(), value) if is_state else value

    def release(self) -> None:
        """Give each tensor its elements."""
        for tensor, data in self._held:
            tensor.data = data
        self._held.clear()


def _filled(empty: OrderedDict[str, Any], state: OrderedDict[str, Any]) -> OrderedDict[str, Any]:
    empty.update(state)
    vars(empty).update(vars(state))
    return empty


@cache
def _allow_loading(torch: Any) -> None:
    """Give `load` to tensors and to what their methods return.

    A `Remote` gave further ones, as in ``result[0].load()`` and ``result.shape.load()``. A subclass or an
    attribute would enter the files of `torch.save`, so the classes themselves get the method.
    """
    methods: dict[type, Any] = {torch.Tensor: _load}
    methods |= dict.fromkeys((torch.Size, torch.dtype, torch.device, torch.layout), lambda constant: constant)
    for kind in vars(torch.return_types).values():
        if isinstance(kind, type) and issubclass(kind, tuple):
            methods[kind] = lambda tensors: type(tensors)(list(map(_load, tensors)))
    for kind, method in methods.items():
        if not hasattr(kind, "load"):
            # Compiled classes refuse `setattr`, so this does its two steps.
            gc.get_referents(vars(kind))[0]["load"] = method
            ctypes.pythonapi.PyType_Modified(ctypes.py_object(kind))


def _load(tensor: Any) -> Any:
    """Return a copy of a tensor without its history."""
    made = tensor.detach().clone()
    # A sparse tensor refuses this step.
    if type(made) is not type(tensor):
        made = made.as_subclass(type(tensor))
    vars(made).update(vars(tensor))
    return made.requires_grad_(tensor.requires_grad)
