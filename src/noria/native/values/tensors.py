"""Open the tensors and state dictionaries of an untrusted result, which `bootstrap/tensors.py` describes."""

from __future__ import annotations

import pickle
from collections import OrderedDict
from dataclasses import dataclass
from typing import Any

from noria.native.bootstrap.tensors import check_form, from_form
from noria.work.guest.decoder import MalformedValue
from noria.work.science_guest.libraries import library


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
        is_state = type(value) is OrderedDict
        with torch.inference_mode(False):
            for tensor in value.values() if is_state else [value]:
                self._held.append((tensor, tensor.data))
                tensor.data = tensor.new_empty(0)
        return value

    def release(self) -> None:
        """Give each tensor its elements."""
        for tensor, data in self._held:
            tensor.data = data
        self._held.clear()
