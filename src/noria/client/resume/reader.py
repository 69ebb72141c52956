"""Build the symbol tables of one function's units, and decode its stored results with them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from noria.client.diagnostics import Diagnostics
from noria.client.resume.symbols import DUPLICATE_MARK, Code, SetOrder, SymbolTable, by_name
from noria.client.resume.tier import DecodedResult, Encode, ResumeTier
from noria.functions.capture.analysis.listed_sets import listed_arguments
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.primitives.hashes import blake3
from noria.work.carried.set_guest import orders_in
from noria.work.guest.encoder import SCALARS


class StoredResultDecoder:
    """Decodes the stored results of one function, with the classes that the present call would send.

    It also builds the `SymbolTable` of each new unit. In all methods, `values` are the arguments of a unit's
    calls.
    """

    def __init__(self, tier: ResumeTier, name: str, fn: object) -> None:
        self.tier = tier
        self.name = name
        self._fn = fn
        self._filters = Diagnostics.of_script().filters
        self._bare: dict[str, tuple[Any, Code]] = {}
        self._encode: Encode | None = None
        self._unchanged: list[object] = []
        self._carried = orders_in(fn)
        self._listed: set[bytes] = set()

    def note_sets(self, args: Sequence[object], kwargs: Mapping[str, object]) -> None:
        """Note the sets of strings among a call's arguments whose order may reach its result."""
        values = [*args, *kwargs.values()]
        if not self._listed.issuperset(dict(self._carried + orders_in(values))):
            code = self._present(values, "")[1].values()
            self._listed.update(dict(listed_arguments(self._fn, args, kwargs, code)))

    def _sets(self, values: Sequence[object]) -> tuple[SetOrder, ...]:
        orders = self._carried + orders_in(list(values)) if self._listed else ()
        return tuple(SetOrder(members, blake3(order)) for members, order in orders if members in self._listed)

    def freeze(self) -> Encode:
        """Copy the function now, because the script may rebind its classes before a result is read."""
        self._encode = self._encode or self.tier.encoder(self._fn)
        return self._encode

    def symbols(self, sent: object, values: Sequence[object]) -> SymbolTable:
        """Return the symbol table of a unit that is about to run."""
        symbols = self.tier.symbols(sent)
        code = self.tier.code(sent)
        known = by_name(code.values())
        if any(DUPLICATE_MARK in name for name in known):
            # Duplicates are numbered in their order, which in a real unit depends on the executor's earlier
            # calls. Use the order of a fresh encoding, as `decode` will.
            known = by_name(self._present(values, symbols.runtime)[1].values())
        names = {id(one): name for name, one in known.items()}
        labels = {label: names.get(id(one), "") for label, one in code.items()}
        sets = symbols.sets + self._sets(values)
        return msgspec.structs.replace(symbols, names=labels, filters=self._filters, sets=sets)

    def decode(
        self,
        symbols: SymbolTable,
        result: VerifiedResult,
        values: Sequence[object],
        *,
        is_kept: bool,
        is_whole: bool,
    ) -> DecodedResult:
        """Decode a stored result, or raise `MalformedResult`.

        `is_kept` says that the function has changed, and `is_whole` that `values` covers all its calls.
        """
        sent, present = self._present(values, symbols.runtime)
        # The order of duplicates is reliable only if this encoding has the same code as the stored unit had.
        is_alike = is_whole or present.keys() == self._present((), symbols.runtime)[1].keys()
        code = symbols.resolved(present, trusts_order=is_alike and not is_kept)
        return self.tier.decode(self.name, sent, symbols, code, result)

    def is_reordered(self, symbols: SymbolTable, values: Sequence[object]) -> bool:
        """Return whether a call would now get a set in another order than a stored unit did."""
        if not symbols.sets:
            return False
        sent, _ = self._present(values, symbols.runtime)
        return symbols.is_reordered(SymbolTable({}, sets=self.tier.symbols(sent).sets + self._sets(values)))

    def changes(self, symbols: SymbolTable, result: VerifiedResult, values: Sequence[object]) -> list[str]:
        """Return the `SymbolTable.changes` since a stored unit."""
        compared = symbols.zone, symbols.contents, symbols.optional, symbols.filters, bool(result.replicas)
        if compared in self._unchanged:
            return []
        sent, _ = self._present(values, symbols.runtime)
        present = msgspec.structs.replace(self.tier.symbols(sent), filters=self._filters)
        if not (changes := symbols.changes(present, is_on_miners=bool(result.replicas))):
            self._unchanged.append(compared)
        return changes

    def _present(self, values: Sequence[object], runtime: str) -> tuple[Any, Code]:
        objects = [value for value in values if type(value) not in SCALARS]
        if not objects and runtime in self._bare:
            return self._bare[runtime]
        sent = self.freeze()(objects, runtime)
        present = sent, self.tier.code(sent)
        if not objects:
            self._bare[runtime] = present
        return present
