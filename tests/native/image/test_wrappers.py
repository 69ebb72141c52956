"""The wrappers of Numba and Dask count in a fingerprint by their functions and options."""

import importlib.util
import multiprocessing
import uuid
from multiprocessing.shared_memory import SharedMemory

import dask
import pytest

from noria import NativeExecutor
from noria.native.identity.calls import NativeIdentities
from tests.native import image_fixtures
from tests.native.jails import require_jail

script = image_fixtures.script
needs_numba = pytest.mark.skipif(not importlib.util.find_spec("numba"), reason="numba is not installed")


class ReduceMixin:
    """Stands in for Numba's class: its state has a random id, and the types of its earlier calls."""

    __module__ = "numba.core.serialize"

    def __init__(self, function, *signatures, frozen=False, **options):
        self.states = {"py_func": function, "targetoptions": options, "frozen": frozen}
        self.states |= {"uuid": str(uuid.uuid4()), "siglist": list(signatures)}

    def _reduce_states(self):
        return dict(self.states)


def double(x):
    return 2 * x


def triple(x):
    return 3 * x


@pytest.mark.slow
def test_only_the_function_and_the_options_of_a_wrapper_count():
    require_jail()
    with NativeExecutor.local(1) as executor:
        identities = NativeIdentities(executor._backend.native)

    def identity(kernel):
        return identities.of(lambda: kernel).call((), {}), identities.of(abs).call((kernel,), {})

    usual = identity(ReduceMixin(double))
    assert identity(ReduceMixin(double)) == usual == identity(ReduceMixin(double, "float64"))
    others = [ReduceMixin(triple), ReduceMixin(double, fastmath=True)]
    others += [ReduceMixin(double, one, frozen=True) for one in ("float32", "float64")]
    for variants in zip(usual, *map(identity, others), strict=True):
        assert len(set(variants)) == 5
    assert identity(dask.delayed(double)) == identity(dask.delayed(double)) != identity(dask.delayed(triple))


class Unpicklable(ReduceMixin):
    """Stands in for a wrapper that only `wrappers` can send, as Numba's ``cfunc`` is."""

    __module__ = "numba.core.serialize"

    def __reduce__(self):
        raise TypeError("it has no pickle")


@pytest.mark.slow
def test_no_fingerprint_of_release_4_is_kept_that_omits_what_calls_now_get(tmp_path):
    require_jail()
    with NativeExecutor.local(1, resume=tmp_path / "run") as executor:
        tier = executor._backend.resume_tier()

    def kept(value):
        names = {"__name__": "__main__", "value": value}
        exec("def read(): return value", names)
        present = tier.identity(names["read"])
        return (tier.old_identity(names["read"], present) or present).call((), {})

    assert kept(Unpicklable(double)) != kept(Unpicklable(triple))
    assert kept(multiprocessing.Value("i", 1)) != kept(multiprocessing.Value("i", 2))
    block = SharedMemory(create=True, size=1)
    try:
        before = kept(block)
        block.buf[0] = 1
        assert kept(block) != before
    finally:
        block.close()
        block.unlink()


SWEEP = """
    import numba, numpy as np
    from numba.experimental import jitclass
    from noria import RunChanged
    warnings.resetwarnings()
    SCALE = 2
    @numba.njit(fastmath=False)
    def fibonacci(n): return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)
    @numba.vectorize
    def scaled(x): return SCALE * x
    @numba.vectorize(["float64(float64)"])
    def halved(x): return x / 2
    @numba.guvectorize("(n)->(n)")
    def shifted(x, out): out[:] = x + 1
    @numba.cfunc("float64(float64)")
    def callback(x): return x + 5
    @jitclass([("size", numba.float64)])
    class Cell:
        def __init__(self, size=1.0): self.size = size
        def grown(self): return Cell(self.size + 7)
    @numba.njit
    def kernel(x): return callback(Cell(x).grown().size)
    def simulate():
        out = np.zeros(1)
        shifted(np.ones(1), out)
        return fibonacci(7), scaled(2), halved(3), out[0], callback.ctypes(1), Cell().grown().size, kernel(1.)
    EXPECTED = 13, 4, 1.5, 2, 6, 8, 13
    with NativeExecutor.local(1, resume="run") as executor:
        if sys.argv[1] == "first":
            assert executor.submit(simulate).result() == EXPECTED
        elif sys.argv[1] == "again":
            assert simulate() == EXPECTED
            future = executor.submit(simulate)
            assert future.is_reused and future.result() == EXPECTED
        else:
            with pytest.raises(RunChanged): executor.submit(simulate)
"""
EDITS = {
    "fastmath=False": "fastmath=True",
    "SCALE = 2": "SCALE = 3",
    '["float64(float64)"]': '["float32(float32)"]',
    "x + 1": "x + 2",
    "x + 5": "x + 6",
    "size + 7": "size + 8",
    '"size", numba.float64': '"size", numba.float32',
}


@needs_numba
@pytest.mark.long
def test_real_wrappers_run_and_resume_until_they_are_edited(script):
    script(SWEEP, "first", is_forked=False)
    script("\n    # This moves every line." + SWEEP, "again", is_forked=False)
    for old, new in EDITS.items():
        script(SWEEP.replace(old, new), "edited", is_forked=False)


@needs_numba
@pytest.mark.long
def test_a_wrapper_does_not_name_the_folders_of_its_file(script):
    kernels = """
        import numba
        @numba.njit
        def square(x): return x * x
        @numba.vectorize
        def twice(x): return 2 * x
        @numba.guvectorize("()->()")
        def copy(x, out): out[0] = x
    """
    text = """
        import kernels
        for function in (lambda: kernels.square, lambda: kernels.twice, lambda: kernels.copy):
            assert os.getcwd().encode() not in payload(function)
    """
    script(text, kernels=kernels, is_forked=False)


@needs_numba
@pytest.mark.long
def test_a_global_that_has_changed_since_the_compilation_warns(script):
    text = """
        import numba, numpy as np
        warnings.simplefilter("error", noria.SandboxWarning)
        SCALE, WEIGHTS, IS_ON = 1, np.array([1, np.nan]), True
        @numba.njit
        def scaled(x): return SCALE * x * WEIGHTS[0] if IS_ON else 0
        @numba.njit
        def outer(x): return scaled(x)
        @numba.vectorize
        def each(x): return SCALE * x
        assert outer(1) == each(1) == 1
        WEIGHTS = WEIGHTS.copy()
        payload(lambda: (outer(1), each(1)))
        SCALE = 5
        for function in (scaled, lambda: outer(1), lambda: each(1)):
            with pytest.warns(noria.SandboxWarning, match="SCALE has changed since Numba"): payload(function)
        SCALE, IS_ON = 1, False
        with pytest.warns(noria.SandboxWarning, match="IS_ON has changed"): payload(scaled)
    """
    script(text, is_forked=False)
