"""``noria enclave verify``: verification of a quote without a node."""

from __future__ import annotations

import json
import time
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Final

import typer

from noria.attestation import quotes
from noria.attestation.download import INTEL_PCS, CollateralUnavailable, download_collateral
from noria.attestation.outdated import outdated_components
from noria.attestation.patch_levels import find_shortfall
from noria.attestation.quotes import FRESH_SECONDS, SIMULATED_NOTICE, Claims
from noria.cli.enclave.times import parse_time
from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.enclave.quote_files import read_collateral, read_quote
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.text import one_line
from noria.primitives.times import format_time

EXAMPLES: Final = examples(
    "noria enclave verify quote.bin --collateral collateral.json --at 2025-07-01",
    "noria enclave verify quote.hex --pccs https://localhost:8081 --json",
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
    json_output: JsonOption = False,
) -> None:
    """Verify an SGX or TDX quote against Intel's root certificate.

    Exits with code 1 if the quote is not valid. A valid quote proves which code runs on which machine. You
    still have to decide whether you trust that code, the machine's status and its owner.
    """
    moment = parse_time(at)
    if (collateral_file is None) == (pccs is None):
        raise BadArgument("name one source of collateral: --collateral FILE, --pccs URL or --pccs intel")
    quote = read_quote(quote_file)
    is_simulated = quotes.is_simulated(quote)
    outdated: list[str] = []
    try:
        if is_simulated and not simulated:
            raise quotes.InvalidQuote(
                "root", "Intel did not certify it: add --simulated to accept it in a test"
            )
        collateral = _collateral(quote, collateral_file, pccs)
        with suppress(quotes.InvalidQuote):  # The verifier reports the reason.
            outdated = outdated_components(quote, collateral)
        # Read the clock after the download, because the service may just have issued the collateral.
        moment = int(time.time()) if moment is None else moment
        root = quotes.TEST_ROOT if is_simulated else quotes.INTEL_ROOT
        claims = quotes.verify_quote(quote, collateral, moment, root=root)
    except quotes.InvalidQuote as error:
        message = str(error)
        if error.kind == "expired":
            message += ", or choose an earlier time with --at"
        elif error.kind in ("unknown-tcb", "revoked-tcb") and outdated:
            message += f" ({'; '.join(outdated)})"
        if json_output:
            print(
                json.dumps(
                    {"valid": False, "simulated": is_simulated, "error": error.kind, "message": message}
                )
            )
        raise OperationError(f"{quote_file} is not valid{_notice(is_simulated)}: {message}") from None
    if json_output:
        shortfall = find_shortfall(claims)
        findings = {"outdated": outdated} | ({"shortfall": shortfall.reason} if shortfall else {})
        print(json.dumps({"valid": True, "at": moment, **claims.to_json(), **findings}))
        return
    print(one_line(f"{quote_file}: valid at {format_time(moment)}{_notice(claims.simulated)}"))
    for name, value in _rows(claims, outdated, moment):
        print(f"  {name:<13}{one_line(value)}")


def _collateral(quote: bytes, file: Path | None, pccs: str | None) -> bytes:
    if file is not None:
        return read_collateral(file)
    typer.echo("Downloading the collateral…", err=True)
    url = INTEL_PCS if pccs == "intel" else str(pccs)
    try:
        return download_collateral(quote, url, early=True)
    except CollateralUnavailable:
        standard = download_collateral(quote, url)
    typer.echo("warning: the service gave only Intel's standard requirements, which are a year old", err=True)
    return standard


def _notice(is_simulated: bool) -> str:
    return f" ({SIMULATED_NOTICE})" if is_simulated else ""


def _rows(claims: Claims, outdated: list[str], moment: int) -> list[tuple[str, str]]:
    shortfall = find_shortfall(claims)
    refused = " (confidential jobs refuse this by default)" if shortfall else ""
    stale = " (too old for confidential jobs)" if moment - claims.issued > FRESH_SECONDS else ""
    return [
        ("kind", claims.kind.upper()),
        ("status", claims.status + refused),
        *([("because", shortfall.reason)] if shortfall and shortfall.setting != "statuses" else []),
        *(("outdated", advice) for advice in outdated),
        ("advisories", ", ".join(claims.advisories) or "none"),
        ("code", f"0x{claims.code.hex()}"),
        ("MRENCLAVE" if claims.kind == "sgx" else "MRTD", f"0x{claims.measurement[:48].hex()}"),
        ("platform", f"0x{claims.platform.hex()}"),
        ("report data", f"0x{claims.report_data.hex()}"),
        ("collateral", f"TCB evaluation {claims.evaluation}, issued {format_time(claims.issued)}{stale}"),
        ("expires", format_time(claims.expires)),
    ]
