"""Code whose result may differ in the sandbox is refused or causes a warning, and other code passes."""

import array
import hashlib
import struct
from functools import partial

import numpy as np
import pytest

from noria.functions.capture.scripts import read_script
from noria.functions.captured import capture
from noria.functions.results.notices import SandboxWarning

ALIAS, FORMULA = hash, "hash(key) % 10"


class Point:
    def __hash__(self):
        return hash((1, 2))


def harmless(digests):
    return len({Point()}), [hash.upper() for hash in digests]


@pytest.mark.parametrize(
    "function",
    [
        hash,
        partial(map, hash),
        lambda key: ALIAS(key),
        lambda key: key.__hash__(),
        lambda key: eval("hash(key) % 10"),
        lambda key: eval(f"hash({key})"),
        lambda key: eval(FORMULA),
    ],
)
def test_a_function_that_gets_hash_indirectly_is_refused(function):
    with pytest.raises(SandboxWarning, match=r"hash\(\) has 32 bits"):
        capture(function)


def test_hash_methods_and_variables_are_quiet(recwarn):
    capture(harmless)
    assert list(recwarn) == []


@pytest.mark.parametrize("function", [eval, lambda text: eval(text)])
def test_hash_in_an_evaluated_argument_is_refused(function):
    with pytest.raises(SandboxWarning, match=r"hash\(\) has 32 bits"):
        capture(function).call(("hash(0.5)",))


def test_hash_in_an_argument_that_a_script_evaluates_causes_a_warning(tmp_path, recwarn):
    (script := tmp_path / "formulas.py").write_text("def main(text):\n    return len(text)\n")
    read_script(script).function("main").call(["hash(0.5)"], {})
    assert list(recwarn) == []
    script.write_text("def main(text):\n    return eval(text)\n")
    with pytest.warns(SandboxWarning, match=r"hash\(\) has 32 bits"):
        read_script(script).function("main").call(["hash(0.5)"], {})


def test_other_texts_are_quiet(recwarn):
    capture(lambda text: eval(text)).call(("time,hash,row_hash(1)",))
    capture(lambda text: open(text + "hash(1)")).call(("hash(0.5)",))  # noqa: SIM115, PTH123
    assert list(recwarn) == []


def digest_of_order(values):
    order = np.argsort(values)[:9]
    return hashlib.sha256(order).hexdigest()


@pytest.mark.parametrize(
    "function",
    [
        digest_of_order,
        lambda values: values.nonzero()[0].nbytes,
        lambda values: np.lib.stride_tricks.as_strided(values.argsort(), (2,), (8,)),
        lambda: np.iinfo(np.intp).max,
        lambda: np.dtype(np.intp).itemsize,
        lambda data: np.frombuffer(data, dtype=np.intp),
    ],
)
def test_the_size_of_positions_is_refused(function):
    with pytest.raises(SandboxWarning, match="their size and bytes"):
        capture(function)


def test_fixed_sizes_are_quiet(recwarn):
    def sizes(values, image):
        order = values.argsort()
        return (
            (struct.pack("<L", 1), struct.pack("qd", 1, 2), image.convert("L")),
            (values[order].nbytes, order.astype(np.int64).itemsize, np.iinfo(np.int32).max),
        )

    capture(sizes)
    capture(lambda: sum(array.array("L", [1])))
    assert list(recwarn) == []
