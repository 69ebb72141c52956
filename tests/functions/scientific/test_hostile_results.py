"""A miner's output never runs code, breaks a library's invariants or takes unbounded resources."""

import pickle
import random
import sys
from contextlib import suppress

import numpy as np
import pandas as pd
import pytest
from sklearn.svm import SVC

from noria.functions.capture.values import UnencodableValue, encode
from noria.functions.captured import capture
from noria.functions.results.decode import decode_result
from noria.work.errors import MalformedResult
from noria.work.guest.container import OUTPUT_MAGIC
from noria.work.science_forms import PartNotSent
from tests.cases import CASES
from tests.functions.scientific import samples
from tests.functions.scientific.result_forms import HUGE, Form, Writer, item, result

VALUES = [*(samples.arrays() | samples.tables() | samples.others()).values()]
ONE = np.ones(1)


def text(value):
    return item(value)[1:]


def array(dtype, shape, data=b"", order=b"F"):
    return b"A" + text(dtype) + order + item(shape) + item(bytearray(data))


def csr(indices, starts, own="csr", shape=(2, 2)):
    return Form(
        "sparse", own, "array", shape, np.ones(len(indices)), [np.array(indices, "i4"), np.array(starts)]
    )


REFUSED = {
    "pickle": (b"p" + text(pickle.dumps(1)), "no value begins"),
    "buffer": (b"B\0", "no value begins"),
    "view": (b"V\0", "no value begins"),
    "pointers": (array("|O", (1,), bytes(8)), "a dtype"),
    "pointer": (b"a" + text("|O") + bytes(8), "a dtype"),
    "header of 1 MB": (array("f8," * 350_000, (0,)), "a dtype"),
    "elements without size": (array("|S0", (1 << 30,)), "a dtype"),
    "missing bytes": (array("<f8", (1 << 30,)), "as many bytes"),
    "negative length": (array("|u1", (-1,), b"x"), "bounded shape"),
    "empty but huge": (array("|u1", (1 << 30, 1 << 30, 0)), "bounded shape"),
    "needless order": (array("|u1", (1,), b"x", b"T"), "C order"),
    "truth": (array("|b1", (1,), b"\2"), "truth values"),
    "character": (array("<U1", (1,), b"\xff" * 4), "Unicode"),
    "form": (Form("eval", "1"), "unknown form"),
    "lazy items": (Form("objects", (1 << 30,), range(1 << 30)), "as many items"),
    "lazy deque": (b"x" + text("collections.deque") + b"\2" + item(HUGE) + b"N", "normal form"),
    "lazy number": (b"x" + text("uuid.UUID") + b"\1" + item(pd.RangeIndex(9)), "not plain"),
    "lazy member": (b"e" + text("m:E") + item(pd.RangeIndex(9)), "without a name"),
    "lazy level": (Form("multi-index", [pd.RangeIndex(1 << 30)], [np.array([0])], [None]), "a column"),
    "broadcast": (Form("series", ONE, pd.RangeIndex(1 << 30), None, {}), "each row"),
    "category": (Form("categories", ONE, np.array([1]), False), "codes"),
    "level": (Form("multi-index", [ONE], [np.array([-2])], [None]), "codes"),
    "zone as path": (Form("timestamp", np.datetime64(0, "s"), "../zone"), "a time zone"),
    "sparse index": (csr([2], [0, 1, 1]), "within the shape"),
    "sparse start": (csr([], [0, 9, 0]), "ascending"),
    "sparse rows": (csr([], [0], "lil", (1 << 30, 1)), "containers"),
    "pixels": (Form("image", "RGB", (50_000, 50_000), b"", None, {}), "all pixels"),
    "empty rows": (Form("image", "L", (0, 1 << 30), b"", None, {}), "containers"),
    "address": (Form("result object", {"__array_interface__": {}}), "names"),
}


@pytest.mark.parametrize("name", REFUSED)
def test_an_invalid_result_is_refused(name):
    data, reason = REFUSED[name]
    with pytest.raises(MalformedResult, match=reason):
        result(data if type(data) is bytes else item(data))


def with_part(name, content, attributes):
    return OUTPUT_MAGIC + b"V\2" + encode((b"\1R\0", ((name, encode(content), encode(attributes)),)))


@pytest.mark.parametrize(
    ("part", "reason"),
    [
        (("builtins:list", (HUGE,), {}), "content of type list"),
        (("builtins:bytes", (10**15,), {}), "content of type bytes"),
        (("builtins:dict", ({},), {}), "a subclass"),
        (("builtins:SyntaxError", ("", HUGE), {}), "list or tuple"),
        (("types:SimpleNamespace", (), {"__array_interface__": {}}), "poses as an array"),
    ],
)
def test_an_invalid_part_is_refused(part, reason):
    with pytest.raises(MalformedResult, match=reason):
        decode_result(with_part(*part))


class Model(SVC):
    pass


@pytest.mark.parametrize("kind", [SVC, Model])
def test_no_estimator_is_rebuilt_although_its_class_was_sent(kind):
    classes = capture(repr).call((kind(),)).classes
    with pytest.raises(MalformedResult, match="no class"):
        decode_result(with_part(f"{kind.__module__}:{kind.__name__}", (), {}), classes)


def test_the_results_of_a_group_share_their_limits():
    costly = b"\1" + item(
        Form("frame", np.empty((0, 9_000_000)), pd.RangeIndex(0), pd.RangeIndex(9_000_000), {})
    )
    assert len(decode_result(OUTPUT_MAGIC + b"G" + encode(([costly], None)))) == 1
    with pytest.raises(UnencodableValue, match="too many values"):
        decode_result(OUTPUT_MAGIC + b"G" + encode(([costly] * 2, None)))


def test_categories_made_to_collide_are_not_hashed():
    made = result(item(Form("categories", np.array([3, 1, 2]), np.array([0]), False)))
    assert not made.categories._engine.is_mapping_populated


def test_a_missing_package_is_named(monkeypatch):
    monkeypatch.setitem(sys.modules, "pandas", None)
    with pytest.raises(UnencodableValue, match=r"needs pandas.*install it"):
        result(item(Form("NA")))


def count_accepted(encodings):
    accepted = 0
    for data in encodings:
        with suppress(MalformedResult, PartNotSent):
            result(data)
            accepted += 1
    return accepted


@pytest.mark.long
def test_changed_bytes_give_a_value_or_a_named_error():
    chance, valid = random.Random(1), [*map(item, VALUES)]
    changed = []
    for data in chance.choices(valid, k=3000 * CASES):
        at = chance.randrange(len(data))
        changed.append(data[:at] + chance.randbytes(1) + data[at + chance.choice((0, 1, 1, 1, 9)) :])
    assert count_accepted(valid) == len(valid)
    assert 0 < count_accepted(changed) < len(changed)


@pytest.mark.long
def test_exchanged_parts_give_a_value_or_a_named_error():
    chance, writer = random.Random(2), Writer()
    writer.encode(VALUES, "")
    forms = [*writer.forms, ("result tuple", {"a": 1}, {}), ("inverse Hessian", np.eye(2), np.eye(2))]
    parts = [part for form in forms for part in form]
    extremes = [HUGE, -1, 10**30, (1 << 30, 1 << 30), [HUGE], pd.RangeIndex(1 << 30), np.empty((1 << 30, 0))]
    changed = []
    for form in map(list, chance.choices(forms, k=1500 * CASES)):
        form[chance.randrange(len(form))] = chance.choice(chance.choice((parts, parts, extremes)))
        changed.append(item(Form(*form)))
    assert 0 < count_accepted(changed) < len(changed)
