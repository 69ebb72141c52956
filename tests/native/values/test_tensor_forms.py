"""A miner's description of a tensor is checked before PyTorch sees it. These tests need no PyTorch."""

import ctypes
import pickle
import sys
from collections import Counter
from types import SimpleNamespace

import pytest

from noria import Remote
from noria.native.bootstrap.references import FILE_BYTES
from noria.native.bootstrap.storages import memory_of
from noria.native.bootstrap.tensors import DIMENSIONS_MAX, STATE, UNSTORED_MAX
from noria.native.image.sink import PickleSink
from noria.work.errors import MalformedResult
from tests.native.values.tensor_forms import decoded, form


@pytest.fixture(autouse=True)
def without_pytorch(monkeypatch):
    monkeypatch.setitem(sys.modules, "torch", None)


def test_a_client_without_pytorch_gets_a_remote():
    assert isinstance(decoded(form()), Remote)
    assert repr(decoded(({"weight": form()}, {"": {"version": 1}}), STATE)).startswith("<Remote OrderedDict")


@pytest.mark.parametrize(
    "changes",
    [
        {"dtype": "load"},
        {"dtype": "qint32"},
        {"data": bytes(23)},
        {"data": 24},
        {"shape": (-2, -3)},
        {"shape": (2.0, 3)},
        {"shape": (1 << 40, 6), "strides": (0, 1)},
        {"shape": (UNSTORED_MAX + 1, 0), "data": b""},
        {"shape": (6,) + (1,) * DIMENSIONS_MAX, "strides": (1,) * (DIMENSIONS_MAX + 1)},
        {"strides": (1 << 40, 1)},
        {"strides": (1, 1)},
        {"strides": (1,)},
        {"attributes": {"tag": []}},
    ],
)
def test_a_false_tensor_is_refused(changes):
    with pytest.raises(MalformedResult, match="malformed tensor"):
        decoded(form(**changes))
    with pytest.raises(MalformedResult, match="malformed tensor"):
        decoded(({"weight": form(**changes)}, None), STATE)


@pytest.mark.parametrize("state", [range(1 << 40), ([], None), ({1: form()}, None), ({}, {"": 1}), ({}, 1)])
def test_a_false_state_dictionary_is_refused(state):
    with pytest.raises(MalformedResult, match="malformed tensor"):
        decoded(state, STATE)


def test_the_memory_of_a_large_tensor_is_stored_as_an_array():
    memory = ctypes.create_string_buffer(b"weights", FILE_BYTES)
    view = memory_of(SimpleNamespace(data_ptr=lambda: ctypes.addressof(memory)), FILE_BYTES)
    sink = PickleSink(FILE_BYTES, Counter())
    sink.write(pickle.PickleBuffer(view))
    assert sink.chunks[0].is_array
    assert bytes(sink.chunks[0]) == memory.raw
