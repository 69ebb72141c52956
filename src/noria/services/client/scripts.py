"""Notices a command that would run another script than the one that its owner has at hand."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.hosting.version import FILES
from noria.primitives.errors import BadArgument
from noria.work.files.manifest import Folder
from noria.work.units.ids import blob_id

_BEFORE_SCRIPT: Final = re.compile(r"(?s)env|\w+=.*|-.*|python[\d.]*|(ba)?sh|Rscript|node|perl|ruby|julia")


def check_script(words: Sequence[str], version: Folder) -> None:
    """Raise `BadArgument` if the current folder has a command's script in another form than `version`."""
    script = next((word for word in words if not _BEFORE_SCRIPT.fullmatch(word)), "")
    path = FILES + os.path.normpath(script)
    deployed = next((entry for entry in version.entries if entry.path == path), None)
    if deployed is None:
        return
    with suppress(OSError), Path(script).open("rb") as file:
        chunks = iter(lambda: file.read(version.chunk_bytes), b"")
        if tuple(map(blob_id, chunks)) != tuple(deployed.chunks):
            raise BadArgument(
                f"your {script} differs from the deployed one, which is what a service runs: deploy again "
                f"first, or name the deployed one as /data/{os.path.normpath(script)}"
            )
