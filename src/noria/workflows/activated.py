"""Describes a conda environment of this machine exactly, so that miners can install the same packages."""

from __future__ import annotations

import hashlib
import os
import shutil
from collections.abc import Iterable
from importlib.metadata import PathDistribution
from pathlib import Path
from typing import Final

import msgspec

from noria.native.client.conda.recipes import EXPLICIT, PIP_PIN
from noria.primitives.disk.files import write_atomically
from noria.primitives.system import is_linux
from noria.primitives.voice import tell
from noria.work.distributions import normalised
from noria.workflows.errors import RuleRefused
from noria.workflows.listing import STATE

RECORDS: Final = "conda-meta"


class _Record(msgspec.Struct, frozen=True):
    url: str
    sha256: str | None = None
    md5: str | None = None
    files: tuple[str, ...] = ()


def activated_with(programs: Iterable[str]) -> Path | None:
    """Return the activated environment's folder if this machine starts one of the `programs` from there."""
    prefix = os.environ.get("CONDA_PREFIX")
    if not is_linux() or not prefix or not Path(prefix, RECORDS).is_dir():
        return None
    folders = {Path(found).parent for found in map(shutil.which, programs) if found}
    return Path(prefix) if Path(prefix, "bin") in folders else None


def pin_file_of(prefix: Path) -> Path:
    """Write an explicit lock of the packages in an environment's folder, or raise `RuleRefused`."""
    remedy = "give --noria-conda an environment.yml"
    try:
        records = [
            msgspec.json.decode(one.read_bytes(), type=_Record) for one in prefix.glob(f"{RECORDS}/*.json")
        ]
    except (OSError, msgspec.MsgspecError) as error:
        raise RuleRefused(f"the environment {prefix} has an unusable record ({error}): {remedy}") from error
    if not records:
        raise RuleRefused(f"the folder {prefix} holds no conda packages: {remedy}")
    lines = sorted(f"{record.url}#{record.sha256 or record.md5 or ''}\n" for record in records)
    lines += [f"{PIP_PIN}{pin}\n" for pin in _pip_pins(prefix, records)]
    return lasting_copy("pin.txt", "".join([f"{EXPLICIT}\n", *lines]).encode())


def _pip_pins(prefix: Path, records: Iterable[_Record]) -> list[str]:
    """Return the packages that pip or its like has added from an index."""
    # Some of conda's own packages name pip as their installer.
    condas = {Path(file).parent.name for one in records for file in one.files if file.endswith("/METADATA")}
    pins = []
    for folder in sorted({one.resolve() for one in prefix.glob("lib/python*/site-packages/*.dist-info")}):
        found = PathDistribution(folder)
        name, _, version = folder.stem.partition("-")
        is_condas = folder.name in condas or "conda" in (found.read_text("INSTALLER") or "conda")
        # The index's package of Noria's name is a stranger's, and jobs do not need ours.
        if is_condas or normalised(name) == "noria":
            continue
        if (folder / "direct_url.json").exists():
            tell(f"{prefix}: miners do not get {name}, which is from a URL or a folder: send its code")
        else:
            pins.append(f"{name}=={version}")
    return pins


def lasting_copy(name: str, content: bytes) -> Path:
    """Return a file with an environment's `content`, beside which its lock can lie."""
    copy = STATE / "environments" / f"{hashlib.sha256(content).hexdigest()[:16]}-{name}"
    if not copy.exists():
        copy.parent.mkdir(parents=True, exist_ok=True)
        write_atomically(copy, content, sync="nothing")
    return copy
