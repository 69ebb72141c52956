"""`EnclaveRule`: the enclaves that a user entrusts with data."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Callable, Iterable
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Final, TypeVar

from noria.attestation.codes import NO_CODES_ADVICE, release_codes
from noria.attestation.identities import SIMULATED_CODE
from noria.attestation.quotes import ACCEPTED_STATUSES, STATUSES
from noria.primitives.addresses import parse_address
from noria.primitives.decoding import decode_text
from noria.primitives.errors import Error
from noria.primitives.types import Address

T = TypeVar("T")

FILE_BYTES_MAX: Final = 1 << 20
RULES: Final = (
    'EnclaveRule(miners=["0x…"]) for operators that you trust, EnclaveRule(platforms=["0x…"]) for known '
    "machines, EnclaveRule(anybody=True) for any genuine enclave, or EnclaveRule(simulated=True) for tests"
)


class InvalidRule(Error, ValueError):
    """A rule or its file is malformed, or a job's other options contradict it."""


@dataclass(frozen=True, slots=True, init=False)
class EnclaveRule:
    """What an enclave must prove before it gets a job's key; see ``docs/guide/confidential.md``.

    A rule must say whose machines are acceptable. An enclave must meet all conditions. Addresses and ids are
    bytes or hexadecimal text.

    Parameters
    ----------
    miners
        Accept only enclaves that one of these accounts endorses.
    platforms
        Accept only these processors. ``noria enclave list`` shows their ids.
    anybody
        Accept any genuine enclave, although its unknown owner could open the machine.
    simulated
        Accept simulated enclaves instead of genuine ones. They keep nothing secret.
    statuses
        Accepted patch levels, by Intel's names.
    advisories
        Intel's advisories that you accept besides those against which the enclave is hardened. They are
        checked for ``UpToDate`` and the statuses with ``SWHardeningNeeded``, and for all if you give a list.
    min_evaluation
        The oldest of Intel's TCB evaluations to which a status may refer; defaults to the newest that this
        release knows.
    max_collateral_days
        The highest age of Intel's collateral, and so the longest delay of a revocation. By default,
        collateral counts until it expires, which takes about 30 days.
    codes
        Ids of the accepted enclave programs; defaults to those that this release lists.

    Raises
    ------
    InvalidRule
        If a value is malformed, or the rule names no machines or no code.
    """

    miners: tuple[Address, ...] | None
    platforms: tuple[bytes, ...] | None
    anybody: bool
    simulated: bool
    statuses: tuple[str, ...]
    codes: tuple[bytes, ...]
    advisories: tuple[str, ...] | None
    min_evaluation: int | None
    max_collateral_days: int | None

    def __init__(
        self,
        *,
        miners: Iterable[str | bytes] | None = None,
        platforms: Iterable[str | bytes] | None = None,
        anybody: bool = False,
        simulated: bool = False,
        statuses: Iterable[str] = ACCEPTED_STATUSES,
        codes: Iterable[str | bytes] | None = None,
        advisories: Iterable[str] | None = None,
        min_evaluation: int | None = None,
        max_collateral_days: int | None = None,
    ) -> None:
        values: dict[str, object] = {
            "miners": None if miners is None else _list("miners", miners, _address),
            "platforms": None if platforms is None else _list("platforms", platforms, _id),
            "anybody": _flag("anybody", anybody),
            "simulated": _flag("simulated", simulated),
            "statuses": _list("statuses", statuses, _status),
            "advisories": None if advisories is None else _parsed("advisories", advisories, _advisory),
            "min_evaluation": None if min_evaluation is None else _evaluation(min_evaluation),
            "max_collateral_days": None if max_collateral_days is None else _days(max_collateral_days),
        }
        names_machines = miners is not None or platforms is not None
        if anybody and names_machines:
            raise InvalidRule("anybody contradicts miners and platforms: remove one of them")
        if not (names_machines or anybody or simulated):
            raise InvalidRule(f"the rule does not say whose machines are acceptable: use {RULES}")
        if codes is None:
            codes = [SIMULATED_CODE] if simulated else sorted(release_codes())
            if not codes:
                raise InvalidRule(NO_CODES_ADVICE)
        values["codes"] = _list("codes", codes, _id)
        for name, value in values.items():
            object.__setattr__(self, name, value)

    @classmethod
    def from_file(cls, path: str | Path) -> EnclaveRule:
        """Read a TOML file whose keys are the constructor's parameters, or raise `InvalidRule`."""
        try:
            with Path(path).expanduser().open("rb") as file:
                data = file.read(FILE_BYTES_MAX + 1)
        except (OSError, RuntimeError) as error:
            raise InvalidRule(f"{path} cannot be read: {getattr(error, 'strerror', error)}") from None
        if len(data) > FILE_BYTES_MAX:
            raise InvalidRule(f"{path} is longer than {FILE_BYTES_MAX:,} bytes: is it a rule file?")
        try:
            settings = tomllib.loads(decode_text(data))
        except (ValueError, RecursionError) as error:
            raise InvalidRule(
                f'{path} is not valid TOML: {error}; write lines such as miners = ["0x…"] or simulated = true'
            ) from None
        known = [field.name for field in fields(cls)]
        if unknown := settings.keys() - known:
            raise InvalidRule(f"{path} has the unknown key {min(unknown)!r:.60}: use {', '.join(known)}")
        try:
            return cls(**settings)
        except InvalidRule as error:
            raise InvalidRule(f"{path}: {error}") from None


def protection_of(rule: EnclaveRule | None) -> str:
    """Return ``attested`` or ``simulated`` for a job with this rule; empty for an ordinary job."""
    return "" if rule is None else "simulated" if rule.simulated else "attested"


def _flag(name: str, value: object) -> bool:
    # The string "false" would count as true.
    if not isinstance(value, bool):
        raise InvalidRule(f"{name} must be true or false without quotes, not {type(value).__name__}")
    return value


def _evaluation(value: object) -> int:
    if type(value) is not int or not 0 <= value < 1 << 32:
        raise InvalidRule("min_evaluation must be the number of a TCB evaluation without quotes, such as 22")
    return value


def _days(value: object) -> int:
    if type(value) is not int or value < 1:
        raise InvalidRule("max_collateral_days must be a positive whole number without quotes, such as 7")
    return value


def _parsed(name: str, values: object, parse: Callable[[object], T]) -> tuple[T, ...]:
    if isinstance(values, str | bytes | dict) or not isinstance(values, Iterable):
        raise InvalidRule(f"{name} must be a list: put the value in [ ]")
    try:
        return tuple(dict.fromkeys(map(parse, values)))
    except ValueError as error:
        raise InvalidRule(f"{name}: {error}") from None


def _list(name: str, values: object, parse: Callable[[object], T]) -> tuple[T, ...]:
    if not (parsed := _parsed(name, values, parse)):
        raise InvalidRule(f"{name} is empty, so no enclave is acceptable: add a value, or leave {name} out")
    return parsed


def _id(value: object, length: int = 32) -> bytes:
    if isinstance(value, bytes) and len(value) == length:
        return value
    if isinstance(value, str) and (
        match := re.fullmatch(rf"\s*(?:0x)?([0-9a-fA-F]{{{2 * length}}})\s*", value)
    ):
        return bytes.fromhex(match[1])
    shown = "a number" if isinstance(value, int) else f"{value!r:.80}"
    raise ValueError(f"expected {2 * length} hexadecimal digits in quotes, not {shown}")


def _address(value: object) -> Address:
    address = Address(_id(value, 20))
    return parse_address("0x" + value.strip()[-40:]) if isinstance(value, str) else address


def _advisory(value: object) -> str:
    if not isinstance(value, str) or not re.fullmatch(r"\s*[A-Za-z]+-[A-Za-z]+-[0-9]{5,}\s*", value):
        raise ValueError(f"{value!r:.60} is not the id of an advisory: write it like INTEL-SA-00334")
    return value.strip().upper()


def _status(value: object) -> str:
    if not isinstance(value, str) or value not in STATUSES:
        raise ValueError(f"{value!r:.60} is unknown: use {', '.join(STATUSES)}")
    return value
