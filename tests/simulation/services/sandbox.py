"""A model of the sandbox, for stories whose application is no native service."""

import asyncio
import json

from noria.hosting.runner import App, Chunks, Ran
from noria.hosting.state import state_of
from noria.hosting.version import FILES, PROGRAM
from noria.work.files.manifest import Entry, Folder
from noria.work.units.ids import blob_id
from noria.work.units.receipts import Status
from tests.simulation.services.jail import BROKEN, ROWS

RUN_SECONDS = 0.02
FUEL = 10**7


class Sandbox:
    """Stands in for `Runner`. Its application does what the jail's server does, and fails as early."""

    async def start(self, app: App, chunks: Chunks) -> Ran:
        await asyncio.sleep(RUN_SECONDS)
        is_broken = BROKEN in _read(app.version, PROGRAM, chunks)
        if is_broken:
            return Ran(app.start_state, Status.FAILED, log=b"a line\n" * 1000 + b"the cause", fuel=FUEL)
        return Ran(app.start_state, fuel=FUEL)

    async def warm_up(self, app: App, chunks: Chunks) -> None:
        await asyncio.sleep(RUN_SECONDS)

    async def run(
        self, app: App, state: Folder, request: bytes, time: int, seed: bytes, chunks: Chunks
    ) -> Ran:
        await asyncio.sleep(RUN_SECONDS)
        rows = [*_read(state, FILES + ROWS, chunks).split(), request.split()[1].decode().removeprefix("/")]
        data = "\n".join(rows).encode()
        body = json.dumps({"code": _read(app.version, PROGRAM, chunks).strip("'"), "rows": rows})
        response = f"HTTP/1.1 200 OK\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode()
        new = state_of([Entry(FILES + ROWS, len(data), (blob_id(data),))], state.salt)
        return Ran(new, response=response, new_chunks={blob_id(data): data}, fuel=FUEL)


def _read(folder: Folder, path: str, chunks: Chunks) -> str:
    ids = [chunk for entry in folder.entries if entry.path == path for chunk in entry.chunks]
    return b"".join(map(chunks.read, ids)).decode()
