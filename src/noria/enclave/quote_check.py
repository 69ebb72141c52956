"""Verifies a quote without a node, and finds the components that its machine should update."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from noria.attestation import quotes
from noria.attestation.download import CollateralUnavailable, download_collateral
from noria.attestation.outdated import outdated_components
from noria.attestation.quotes import Claims
from noria.enclave.quote_files import read_collateral


@dataclass(frozen=True, slots=True)
class ValidQuote:
    """What a quote proves at the Unix time `moment`, and advice on each `outdated` component."""

    claims: Claims
    moment: int
    outdated: list[str]


@dataclass(frozen=True, slots=True)
class RejectedQuote:
    """Why a quote is not valid. `kind` is that of `InvalidQuote`."""

    kind: str
    message: str


def check_quote(
    quote: bytes,
    source: Path | str,
    report: Callable[[str], None],
    *,
    moment: int | None = None,
    simulated: bool = False,
) -> ValidQuote | RejectedQuote:
    """Verify a quote against Intel's root certificate.

    Parameters
    ----------
    source
        The collateral's file, or the URL of a service that supplies it.
    moment
        Unix seconds, by default the present.
    simulated
        Also accept a simulated enclave. Anyone can forge its quote.
    """
    is_simulated = quotes.is_simulated(quote)
    outdated: list[str] = []
    try:
        if is_simulated and not simulated:
            raise quotes.InvalidQuote(
                "root", "Intel did not certify it: add --simulated to accept it in a test"
            )
        collateral = read_collateral(source) if isinstance(source, Path) else _download(quote, source, report)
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
        return RejectedQuote(error.kind, message)
    return ValidQuote(claims, moment, outdated)


def _download(quote: bytes, url: str, report: Callable[[str], None]) -> bytes:
    report("Downloading the collateral…")
    try:
        return download_collateral(quote, url, early=True)
    except CollateralUnavailable:
        standard = download_collateral(quote, url)
    report("warning: the service gave only Intel's standard requirements, which are a year old")
    return standard
