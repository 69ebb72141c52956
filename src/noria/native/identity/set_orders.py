"""Record the order of the sets that a key or a fingerprint covers only by their members.

A jail rebuilds a set in the order of its pickle. Nothing says whether an object has the same hash in each
process, but two runs show it: if a set's members have kept their hashes, its order is the script's doing.
"""

from __future__ import annotations

import pickle
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any, Final

from noria.client.resume.identity.fingerprint import digest_of
from noria.client.resume.symbols import SetOrder
from noria.functions.capture.origins import CannotTravel
from noria.native.identity.images import value_of
from noria.native.identity.writer import has_fixed_hash
from noria.native.image.origins import ModuleTransferPolicy
from noria.native.pickling import Parcel

TEXTS: Final = frozenset({str, bytes})
SLOTS_MIN: Final = 8
SLOT_BYTES: Final = 16


def orders_in(
    picklers: Iterable[pickle.Pickler], origins: ModuleTransferPolicy, *, has_hash_seed: bool
) -> list[SetOrder]:
    """Describe the sets that some picklers have written. `has_hash_seed` says that the jail's is fixed."""
    orders = []
    for pickler in picklers:
        sets = [pair for pair in pickler.memo.copy().values() if type(pair[1]) in (set, frozenset)]
        for _, members in sorted(sets):
            # A jail with a random hash seed may give strings any order.
            if len(members) > 1 and (has_hash_seed or not TEXTS.issuperset(map(type, members))):
                # The jail reports a member whose `__hash__` fails.
                with suppress(Exception):
                    orders += [_order_of(group, origins) for group in _groups(list(members))]
    return orders


def has_varying_set(pickler: pickle.Pickler) -> bool:
    """Return whether a pickler has written a set whose order can differ between processes."""
    sets = (value for _, value in pickler.memo.copy().values() if issubclass(type(value), (set, frozenset)))
    return any(len(members) > 1 and not all(map(has_fixed_hash, members)) for members in sets)


def _groups(members: list[Any]) -> Iterator[list[Any]]:
    """Yield the members, and those among them whose order may outlast a change of the others' hashes."""
    numbers = list(filter(has_fixed_hash, members))
    if len(numbers) == len(members):
        return  # The key or the fingerprint has this order.
    yield members
    slots = max(SLOTS_MIN, (set(members).__sizeof__() - set[Any]().__sizeof__()) // SLOT_BYTES)
    objects = [member for member in members if type(member) not in TEXTS]
    for group in (numbers, objects):
        # The order in which members were added shows only if they compete for a slot.
        if len({hash(member) % slots for member in group}) < len(group) < len(members):
            yield group


def _order_of(members: list[Any], origins: ModuleTransferPolicy) -> SetOrder:
    hashes = list(map(hash, members))
    counts = Counter(hashes)
    tied = [_contents(member, origins) for member in members if counts[hash(member)] > 1]
    return SetOrder(digest_of(sorted(hashes)), digest_of((hashes, tied)))


def _contents(member: object, origins: ModuleTransferPolicy) -> object:
    """Return what tells a member from others with its hash."""
    try:
        return value_of(Parcel(member, "a member of a set", origins)).digest
    except CannotTravel:
        return repr(member)
