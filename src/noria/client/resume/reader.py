"""Build the symbol tables of one function's units, and decode its stored results with them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from noria.client.resume.symbols import DUPLICATE_MARK, Code, SymbolTable, by_name
from noria.client.resume.tier import DecodedResult, Encode, ResumeTier
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.primitives.voice import warn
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
        self._bare: dict[str, tuple[Any, Code]] = {}
        self._encode: Encode | None = None
        self._zones: set[str] = set()
        self._compared: list[dict[str, str]] = [{}]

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
        return msgspec.structs.replace(symbols, names=labels)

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
        # This machine's jail has all packages, whatever the script imports.
        if symbols.optional and result.replicas and not is_kept:
            self._warn_of_packages(symbols, self.tier.symbols(sent))
        if not is_kept and symbols.zone not in self._zones:
            self._zones.add(symbols.zone)
            self._warn_of_zone(symbols.zone, self.tier.symbols(sent).zone)
        if not is_kept and symbols.contents not in self._compared:
            warn_of_contents(f"stored results of {self.name}", symbols, self.tier.symbols(sent))
            self._compared.append(symbols.contents)
        # The order of duplicates is reliable only if this encoding has the same code as the stored unit had.
        is_alike = is_whole or present.keys() == self._present((), symbols.runtime)[1].keys()
        code = symbols.resolved(present, trusts_order=is_alike and not is_kept)
        return self.tier.decode(self.name, sent, symbols, code, result)

    def is_reordered(self, symbols: SymbolTable, values: Sequence[object]) -> bool:
        """Return whether a call would now get a set in another order than a stored unit did."""
        if not symbols.sets:
            return False
        sent, _ = self._present(values, symbols.runtime)
        return symbols.is_reordered(self.tier.symbols(sent))

    def _warn_of_packages(self, stored: SymbolTable, present: SymbolTable) -> None:
        """Only warn, because an unchanged script may import a package earlier or later than before."""
        for name, is_installed in present.optional.items():
            if stored.optional.get(name, is_installed) != is_installed:
                then = "without" if is_installed else "with"
                now = "has now imported" if is_installed else "has not imported"
                warn(
                    f"stored results of {self.name} were computed {then} the optional package {name}, which "
                    f"this process {now}, so new ones may differ: to replace them, name it in packages= and "
                    'pass changed="rerun", or use a new folder',
                    RuntimeWarning,
                )

    def _warn_of_zone(self, stored: str, present: str) -> None:
        """Only warn, because few calls read the zone, and a laptop may change its own."""
        if stored != present:
            warn(
                f"stored results of {self.name} were computed in the time zone {stored or 'UTC'}, and new "
                f"ones get {present or 'UTC'}: if the calls use local times, run the script with TZ set to "
                "the former, or use a new folder",
                RuntimeWarning,
            )

    def _present(self, values: Sequence[object], runtime: str) -> tuple[Any, Code]:
        objects = [value for value in values if type(value) not in SCALARS]
        if not objects and runtime in self._bare:
            return self._bare[runtime]
        sent = self.freeze()(objects, runtime)
        present = sent, self.tier.code(sent)
        if not objects:
            self._bare[runtime] = present
        return present


def warn_of_contents(what: str, stored: SymbolTable, present: SymbolTable) -> None:
    """Only warn, because a renewed token or a harmless new build must not discard paid work."""
    if changed := stored.changed_contents(present):
        warn(
            f"{what} were computed before a change in {' and '.join(changed)}, and are used as they are: if "
            "that change matters to them, use a new folder",
            RuntimeWarning,
        )
