"""Give a call its own random numbers in the Python runtime. Results files depend on the text of `install`."""

from typing import Any


def install() -> None:  # noqa: D103
    import os
    import posix
    import random
    import sys
    from hashlib import shake_256
    from importlib import _bootstrap as imports

    state: list[Any] = []
    kind: Any = random.Random
    plain_seed = type(kind.seed)(kind.seed.__code__, vars(random), closure=kind.seed.__closure__)

    def urandom(size: int, /) -> bytes:
        if size < 0:
            raise ValueError("negative argument not allowed")
        # Only the first call of a unit runs an import, so imports count their draws apart.
        side = 2 if vars(imports)["_module_locks"] else 1
        state[side] += 1
        return shake_256(b"%b%d %d" % (state[0], side, state[side])).digest(size)

    def seed(self: Any, a: Any, version: int) -> None:
        if isinstance(a, float):
            # The seed is the float's hash, as a machine with 64 bits computes it.
            top, bottom = abs(a).as_integer_ratio() if a - a == 0 else (hash(abs(a)), 1)
            size = top * pow(bottom, -1, 2**61 - 1) % (2**61 - 1)
            a = 2**64 - max(size, 2) if a < 0 else size
        plain_seed(self, int.from_bytes(urandom(32)) if a is None else a, version)

    def begin(key: bytes, result: Any = None) -> Any:
        state[:] = key, 0, 0
        random.seed()
        words = memoryview(urandom(32)).cast("I").tolist()
        if "numpy.random" in sys.modules:
            sys.modules["numpy.random"].seed(words)
        if "sympy.core.random" in sys.modules:
            sys.modules["sympy.core.random"].seed(words[0] << 32 | words[1])
        return result

    def each(keys: list[bytes]) -> Any:
        (calls, *rest), named = globals().pop("arguments")
        return (map(begin, keys, calls), *rest), named

    for module in (os, posix):
        vars(module)["urandom"] = urandom
    vars(random)["_urandom"], kind._seed = urandom, seed
    # New code also reaches `from random import seed`. The method's one cell holds the class, like `kind`.
    kind.seed.__code__ = (lambda self, a, version: kind._seed(self, a, version)).__code__
    globals().update(begin=begin, each=each)
