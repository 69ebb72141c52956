"""Choose the random stream of each call, so that equal calls differ and a seed repeats a run.

A stream depends only on the seed, the call, and the order in which the program makes its calls.
"""

from __future__ import annotations

import operator
import random
import re
import secrets
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any, Final

from noria.functions.capture.pickled import Pickled
from noria.primitives.differences import Allowed
from noria.primitives.errors import Error
from noria.primitives.hashes import blake3
from noria.primitives.voice import Once, warn
from noria.work.carried.generator_guest import listed
from noria.work.guest.encoder import SCALARS

COUNTED_MAX: Final = 1 << 17
"""Number of different calls that a counter remembers: about 12 MB."""
KEY_BYTES: Final = 16
WARNED_MAX: Final = 256
SEED_SHARE: Final = 64
"""A seed lowers a program's fuel limit by less than the limit divided by this."""
DRAWN_BITS: Final = 53
"""The size of a seed that Noria draws. Any reader of JSON keeps such a number exact."""
FORMER_SEED: Final = -80
"""Gives the numbers that releases up to 0.8.0 gave to every run without a seed."""
PICKLED_GENERATOR: Final = re.compile(rb"numpy\.random\._pickle|\x06random\x94\x8c\x06Random")


class RepeatedRandomNumbers(Error, UserWarning):
    """Several calls start from the same state of a generator, so their samples are not independent."""


class UnrepeatableRandomNumbers(UserWarning):
    """A program's random numbers depend on a fuel limit that the executor chose while it ran."""


class TooFewStreams(Error, ValueError):
    """A program's fuel limit is too low to give a further equal input its own random numbers."""


class Repeats:
    """A counter of how often each thing has occurred, in bounded memory. Thread-safe.

    Equal calls get different numbers from it, and so different random streams.
    """

    def __init__(self, most: int = COUNTED_MAX) -> None:
        self._lock = threading.Lock()
        self._counts: dict[bytes, int] = {}
        self._most = most
        self._beyond = 0

    def number(self, thing: bytes) -> int:
        """Return how often `thing` came before. Things beyond the capacity share one rising count."""
        digest = blake3(thing)[:KEY_BYTES]
        with self._lock:
            if digest not in self._counts and len(self._counts) >= self._most:
                self._beyond += 1
                return self._beyond - 1
            count = self._counts.get(digest, 0)
            self._counts[digest] = count + 1
            return count


_FORMER_REPEATS: Final = Repeats()
"""The executors with `FORMER_SEED` count together, as those without a seed did."""


class RandomStreams:
    """Gives each call of one executor or command the key of its own stream of random numbers.

    Parameters
    ----------
    seed
        The user's seed, or None to draw a new one.
    is_sealed
        Whether the calls are confidential. Without a seed they get a secret one, which no run repeats.

    Attributes
    ----------
    drawn
        The new seed, with which the user can repeat the run; None if the seed is given or secret.

    Raises
    ------
    TypeError
        If `seed` is not an integer.
    """

    def __init__(self, seed: int | None = None, *, is_sealed: bool = False) -> None:
        self.is_secret = is_sealed and seed is None
        self.drawn = secrets.randbits(DRAWN_BITS) if seed is None and not is_sealed else None
        if self.is_secret:
            # The enclave's own numbers would change with the fuel limit, so long samples would be too rare.
            self._seed = secrets.token_bytes(32)
        else:
            self._seed = _encoded(self.drawn if seed is None else seed)
        self.is_seeded = seed is not None and bool(self._seed)
        self._repeats = Repeats() if self._seed else _FORMER_REPEATS
        self._states = Repeats()
        self._once = Once(WARNED_MAX)
        self._drawers: dict[bytes, object] = {}
        """The call that has first drawn from each state of a global generator."""
        self.checks_objects = True
        """Whether to look for generators inside returned objects."""

    def next_key(self, what: bytes) -> bytes:
        """Return a key for a call or a map, which differs from the keys of earlier equal ones."""
        return self.key(what, self._repeats.number(what))

    def key(self, what: bytes, number: int) -> bytes:
        """Return the key of the thing with this number."""
        return blake3(b"noria/stream/1 %b %d %b" % (self._seed, number, what))[:KEY_BYTES]

    def fuel_offset(self, what: bytes, fuel_limit: int) -> int:
        """Return by how much to lower a program's fuel limit, to give its unit an id and a stream of its own.

        Raises
        ------
        TooFewStreams
            If the limit is too low for another stream.
        """
        number = self._repeats.number(what)
        size = 1 << max(1, fuel_limit // (SEED_SHARE if self._seed else 2)).bit_length() - 1
        if number >= size:
            raise TooFewStreams(
                f"a fuel limit of {fuel_limit:,} allows only {size:,} equal inputs with different random "
                "numbers: raise it, or vary the inputs"
            )
        if not self._seed:
            return number
        # An odd step visits every offset once, and two seeds share only scattered ones.
        start, step = divmod(int.from_bytes(self.key(what, 0)), 1 << 64)
        return (start + number * (step | 1)) % size

    def state_finder(
        self, code: bytes, objects: Iterable[object]
    ) -> Callable[[Iterable[object]], set[bytes]]:
        """Return `generator_states` for a function part that contains these objects."""
        if not self.checks_objects:
            return generator_states
        for value in objects:
            if isinstance(value, Pickled):
                code = code.replace(value._pickle.data, b"")
        # Fitted models and SciPy's distributions hold generators that most of their methods ignore.
        samples = b"rvs" in code and b"random_state" not in code
        return partial(generator_states, idle=(b"sklearn.",) if samples else (b"sklearn.", b"scipy.stats"))

    def check_draw(self, allowed: Allowed, function: str, call: object, variable: str, state: str) -> None:
        """Note that a call has drawn from a global generator, and fail it if another drew the same numbers.

        A miner reports the `variable` and the hash of its first `state`. `call` is equal for all attempts.
        """
        key = blake3(f"{variable} {state}".encode(errors="replace"))[:KEY_BYTES]
        if len(self._drawers) < COUNTED_MAX:
            self._drawers.setdefault(key, call)
        if self._drawers.get(key, call) != call:
            allowed.check(
                RepeatedRandomNumbers,
                f"a call of {function} drew the same numbers as another call, because each gets a copy of "
                f"the generator in the global {variable!r:.100}. Create it inside the function, such as with "
                "default_rng() or random.Random(), or pass each call its own, such as from rng.spawn(n)",
            )

    def check_generators(self, function: str, states: Iterable[bytes]) -> None:
        """Warn once for each function if a call brings a generator in a state that an earlier call has had.

        This is for arguments and bound objects, which a process pool copies for each call too.
        """
        if function in self._once:
            return
        if any(self._states.number(state) for state in states) and self._once.claim(function):
            warn(
                f"several calls of {function} get a copy of the same random generator, so they draw the same "
                "numbers. Create it inside the function, such as with default_rng() or random.Random(), or "
                "pass each call its own, such as from rng.spawn(n)",
                RepeatedRandomNumbers,
            )


def _encoded(seed: Any) -> bytes:
    try:
        return b"" if operator.index(seed) == FORMER_SEED else b"%x" % seed
    except TypeError:
        raise TypeError(f"seed must be an integer or None, not {seed!r:.80}") from None


def generator_states(
    values: Iterable[object], depth: int = 2, *, idle: tuple[bytes, ...] = (b"",)
) -> set[bytes]:
    """Return the states of the generators that are copied with these values, down to `depth` levels.

    A returned object counts if its pickle has a generator and none of the byte strings in `idle`.
    """
    numpy = sys.modules.get("numpy.random")
    states: set[bytes] = set()
    for value in _nested(values, depth):
        state: object = None
        if isinstance(value, Pickled):
            data = value._pickle.data
            is_idle = any(text in data for text in idle)
            state = blake3(data) if not is_idle and PICKLED_GENERATOR.search(data) else None
        elif isinstance(value, random.Random):
            if value is not vars(random)["_inst"] and not isinstance(value, random.SystemRandom):
                state = value.getstate()
        elif numpy is not None and value is not numpy.mtrand._rand:
            if isinstance(value, numpy.RandomState):
                _, words, *position = value.get_state(legacy=False).values()
                state = listed(words), position
            elif isinstance(value, numpy.Generator | numpy.BitGenerator):
                state = listed(getattr(value, "bit_generator", value).state)
        if state is not None:
            states.add(blake3(repr(state).encode()))
    return states


def _nested(values: Iterable[object], depth: int) -> Iterator[object]:
    for value in values:
        if type(value) in SCALARS:
            continue
        yield value
        if not depth or callable(value) or isinstance(value, type(sys)):
            continue
        if isinstance(value, list | tuple):
            yield from _nested(value[:64], depth - 1)
        elif type(value) is dict:
            yield from _nested((each for each, _ in zip(value.values(), range(64), strict=False)), depth - 1)
        # scikit-learn's searches copy an estimator's generator for each fit on purpose.
        elif not hasattr(type(value), "fit"):
            with suppress(TypeError):
                yield from _nested(list(vars(value).values()), depth - 1)
