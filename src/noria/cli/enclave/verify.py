"""``noria enclave verify``: verification of a quote without a node."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Final

import typer

from noria.attestation import quotes
from noria.attestation.download import INTEL_PCS
from noria.attestation.patch_levels import find_shortfall
from noria.attestation.quotes import FRESH_SECONDS, SIMULATED_NOTICE, Claims
from noria.cli.shared import render
from noria.cli.shared.command import command
from noria.cli.shared.output import CliOutput, note
from noria.enclave.quote_check import RejectedQuote, check_quote
from noria.enclave.quote_files import read_quote
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.text import one_line
from noria.primitives.times import format_time

app = typer.Typer()


@command(
    app,
    examples=[
        "noria enclave verify quote.bin --collateral collateral.json --at 2025-07-01",
        "noria enclave verify quote.hex --pccs https://localhost:8081 --json",
    ],
)
def verify(
    quote_file: Annotated[Path, typer.Argument(metavar="QUOTE", help="A quote, binary or hexadecimal.")],
    collateral_file: Annotated[
        Path | None,
        typer.Option("--collateral", metavar="FILE", help="Its collateral: RLP, or the JSON of dcap-qvl."),
    ] = None,
    pccs: Annotated[
        str | None,
        typer.Option(metavar="URL", help="Download the collateral from this PCCS, or from `intel`."),
    ] = None,
    at: Annotated[
        str,
        typer.Option(metavar="TIME", help="A date, a date and time (UTC unless stated), or Unix seconds."),
    ] = "now",
    simulated: Annotated[
        bool, typer.Option("--simulated", help="Also accept a simulated enclave. Anyone can forge its quote.")
    ] = False,
) -> CliOutput:
    """Verify an SGX or TDX quote against Intel's root certificate.

    Exits with code 1 if the quote is not valid. A valid quote proves which code runs on which machine. You
    still have to decide whether you trust that code, the machine's status and its owner.
    """
    moment = parse_time(at)
    if (collateral_file is None) == (pccs is None):
        raise BadArgument("name one source of collateral: --collateral FILE, --pccs URL or --pccs intel")
    quote = read_quote(quote_file)
    source = collateral_file or (INTEL_PCS if pccs == "intel" else str(pccs))
    found = check_quote(quote, source, note, moment=moment, simulated=simulated)
    if isinstance(found, RejectedQuote):
        is_simulated = quotes.is_simulated(quote)
        failure = OperationError(f"{quote_file} is not valid{_notice(is_simulated)}: {found.message}")
        fields = {"valid": False, "simulated": is_simulated, "error": found.kind, "message": found.message}
        return CliOutput("", fields, failure=failure)
    claims = found.claims
    fields = {"valid": True, "at": found.moment, **claims.to_json(), "outdated": found.outdated}
    if shortfall := find_shortfall(claims):
        fields["shortfall"] = shortfall.reason
    title = one_line(f"{quote_file}: valid at {format_time(found.moment)}{_notice(claims.simulated)}")
    rows = [(f"  {name}", one_line(value)) for name, value in _rows(claims, found.outdated, found.moment)]
    return CliOutput(f"{title}\n{render.fields(rows)}", fields)


def _notice(is_simulated: bool) -> str:
    return f" ({SIMULATED_NOTICE})" if is_simulated else ""


def _rows(claims: Claims, outdated: list[str], moment: int) -> list[tuple[str, str]]:
    shortfall = find_shortfall(claims)
    refused = " (confidential jobs refuse this by default)" if shortfall else ""
    stale = (
        " (too old for a chain without the fork handover)" if moment - claims.issued > FRESH_SECONDS else ""
    )
    return [
        ("kind", claims.kind.upper()),
        ("status", claims.status + refused),
        *([("because", str(shortfall))] if shortfall and shortfall.setting != "statuses" else []),
        *(("outdated", advice) for advice in outdated),
        ("advisories", ", ".join(claims.advisories) or "none"),
        ("code", f"0x{claims.code.hex()}"),
        ("MRENCLAVE" if claims.kind == "sgx" else "MRTD", f"0x{claims.measurement[:48].hex()}"),
        ("platform", f"0x{claims.platform.hex()}"),
        ("report data", f"0x{claims.report_data.hex()}"),
        ("collateral", f"TCB evaluation {claims.evaluation}, issued {format_time(claims.issued)}{stale}"),
        ("expires", format_time(claims.expires)),
    ]


# Points in time, as people type them.


_YEAR_10000: Final = 253_402_300_800
_DATES: Final = ("%Y-%m-%d", "%Y/%m/%d", "%d %B %Y", "%d %b %Y", "%B %d %Y", "%b %d %Y")
_CLOCKS: Final = ("", " %H:%M", " %H:%M:%S")


def parse_time(text: str) -> int | None:
    """Return Unix seconds, or `None` for "now". A time without an offset is UTC.

    Raises
    ------
    BadArgument
        If the text is not a time, or is ambiguous like ``01/07/2025``.
    """
    cleaned = re.sub(r" ?(UTC|GMT)$", "", " ".join(text.upper().replace(", ", " ").split()))
    if cleaned == "NOW":
        return None
    # Fewer digits are a year or a date, and more are milliseconds.
    if re.fullmatch(r"[0-9]{9,11}(\.[0-9]+)?|@[0-9]{1,11}", cleaned):
        return int(cleaned.removeprefix("@").partition(".")[0])
    date = _parse_date(cleaned)
    if date is not None:
        seconds = int(date.replace(tzinfo=date.tzinfo or UTC).timestamp())
        if 0 <= seconds < _YEAR_10000:
            return seconds
    raise BadArgument(
        f"cannot read {text[:40]!r} as a time since 1970: write 2025-07-01, '2025-07-01 14:30', "
        "2025-07-01T14:30+02:00, Unix seconds or now"
    )


def _parse_date(text: str) -> datetime | None:
    with suppress(ValueError):
        return datetime.fromisoformat(text)
    for layout in (date + clock for date in _DATES for clock in _CLOCKS):
        with suppress(ValueError):
            return datetime.strptime(text, layout)
    return None
