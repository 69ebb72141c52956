"""The committed quotes: samples from real machines, and one input for each verdict."""

import json
import lzma
from dataclasses import dataclass
from datetime import datetime
from functools import cache
from pathlib import Path

from noria.attestation.collateral import Collateral
from noria.attestation.quotes import INTEL_ROOT, InvalidQuote, trim_quote, verify_quote
from noria.primitives import rlp

FOLDER = Path(__file__).parent.parent / "vectors" / "attestation"
SAMPLES = FOLDER / "dcap-qvl"
INPUTS, VERDICTS = FOLDER / "inputs.rlp.xz", FOLDER / "verdicts.json"
SAMPLE_DATES = {
    "sgx_quote": "2025-06-20",
    "tdx_quote": "2025-06-20",
    "tdx_quote_outdated": "2026-02-19",
    "tdx_quote_td15ex": "2026-10-09",
}


@dataclass(frozen=True, repr=False)
class Case:
    quote: bytes
    collateral: bytes
    root: bytes
    at: int

    def verify(self, **options):
        return verify_quote(self.quote, self.collateral, self.at, root=self.root, **options)

    def verdict(self):
        """Return the claims as JSON values, or the kind of the error."""
        try:
            return self.verify().to_json()
        except InvalidQuote as error:
            return error.kind


def seconds(date):
    return int(datetime.fromisoformat(date).timestamp())


@cache
def sample(name):
    """Return a real quote, on the day after its collateral was issued."""
    collateral = Collateral.from_json((SAMPLES / f"{name}_collateral.json").read_bytes()).encode()
    at = seconds(f"{SAMPLE_DATES[name]}T00:00Z")
    return Case(trim_quote((SAMPLES / name).read_bytes()), collateral, INTEL_ROOT, at)


@cache
def inputs():
    rows = rlp.decode(lzma.decompress(INPUTS.read_bytes()), max_bytes=8 << 20)
    return {name.decode(): Case(*fields, int.from_bytes(at)) for name, *fields, at in rows}


@cache
def verdicts():
    return json.loads(VERDICTS.read_text())
