"""The genesis work of a development network: tiles of an image, path-traced in WebAssembly.

``pinned/pathtracer.wasm`` is the module from ``examples/render``. ``pinned/scene.bin`` is the part that all
inputs of a 16:9 image share: camera, lighting and shapes, as written by ``examples/render/scene.py``.
"""

from __future__ import annotations

import struct
from functools import cache
from typing import Final

from noria.node.programs.files import PACKAGED
from noria.work.units.ids import ProgramId, program_id
from noria.work.workers import ProgramSource

MAGIC: Final = b"NRND\x01\0\0\0"
WIDTH = 320
HEIGHT = 180
TILE_WIDTH = 16
TILE_HEIGHT = 9
SAMPLES: Final = 16
BOUNCES: Final = 8
SHAPE_BYTES: Final = 96
VIEW_BYTES: Final = 31 * 8
"""Size of the camera, sun, sky and water data that precedes the shapes."""
TILES: Final = (WIDTH // TILE_WIDTH) * (HEIGHT // TILE_HEIGHT)


@cache
def module() -> ProgramSource:
    """Return the path tracer."""
    path = PACKAGED / "pathtracer.wasm"
    return ProgramSource(ProgramId(program_id(path.read_bytes())), path)


@cache
def _scene() -> bytes:
    return (PACKAGED / "scene.bin").read_bytes()


def tile_input(seed: int, tile: int) -> bytes:
    """Return the input of the unit that renders one tile.

    Parameters
    ----------
    seed
        The renderer's random seed, below 2^32. Each seed gives a different unit.
    tile
        The tile's index, from 0 to `TILES` - 1.
    """
    scene = _scene()
    x = tile % (WIDTH // TILE_WIDTH) * TILE_WIDTH
    y = tile // (WIDTH // TILE_WIDTH) * TILE_HEIGHT
    shapes = (len(scene) - VIEW_BYTES) // SHAPE_BYTES
    numbers = (WIDTH, HEIGHT, x, y, TILE_WIDTH, TILE_HEIGHT, SAMPLES, BOUNCES, seed, shapes)
    return MAGIC + struct.pack("<10I", *numbers) + scene


def miner_inputs(seed: int, count: int) -> list[bytes]:
    """Return the inputs of one miner's units, spread over the image.

    Parameters
    ----------
    seed
        A seed unique to the miner, so that no two miners run the same unit.
    count
        Number of units, at most `TILES`.
    """
    return [tile_input(seed, index * TILES // count) for index in range(count)]
