"""Render a picture with a ray tracer in plain Python, one task per tile.

    python -m examples.raytrace.render --output balls.png
    python -m examples.raytrace.render --local --scene my_scene.json

Only the executor is specific to Noria. A `ProcessPoolExecutor` gives the same picture, apart from
floating-point rounding in the maths library.
"""

import argparse
import sys
import time
from concurrent.futures import Executor
from functools import partial
from pathlib import Path

from PIL import Image

from examples.options import add_options, function_executor, stop_on_errors
from examples.raytrace.scenes import BadScene, read_scene, wheel
from examples.raytrace.tracer import Scene, Tile, render_tile

RAYS = 256
"""Camera rays per tile. That is about 50 ms of work, far more than a task's start-up cost."""


def tiles(width: int, height: int, samples: int) -> list[Tile]:
    """Split a picture into tiles of about `RAYS` rays each."""
    pixels = max(1, RAYS // samples**2)
    edge = min(width, max(1, int(pixels**0.5)))
    tall = max(1, pixels // edge)
    return [
        Tile(width, height, samples, left, top, min(left + edge, width), min(top + tall, height))
        for top in range(0, height, tall)
        for left in range(0, width, edge)
    ]


def render(scene: Scene, width: int, height: int, samples: int, executor: Executor) -> Image.Image:
    """Render all tiles and assemble the picture."""
    cut = tiles(width, height, samples)
    image = Image.new("RGB", (width, height))
    for tile, pixels in zip(cut, executor.map(partial(render_tile, scene), cut), strict=True):
        size = (tile.right - tile.left, tile.bottom - tile.top)
        image.paste(Image.frombytes("RGB", size, pixels), (tile.left, tile.top))
    return image


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="render", description="Render balls with plain Python.")
    parser.add_argument("--width", type=int, default=240)
    parser.add_argument("--height", type=int, default=135)
    parser.add_argument("--samples", type=int, default=1, help="anti-aliasing: N gives N × N rays per pixel")
    parser.add_argument("--scene", type=Path, help="scene file (JSON; see README.md)")
    parser.add_argument("--output", type=Path, default=Path("balls.png"))
    add_options(parser)
    options = parser.parse_args(arguments)
    for name, minimum, maximum in (("width", 1, 8192), ("height", 1, 8192), ("samples", 1, 8)):
        if not minimum <= getattr(options, name) <= maximum:
            parser.error(f"--{name} must be from {minimum} to {maximum}")
    if not options.output.resolve().parent.is_dir() or options.output.is_dir():
        parser.error(f"--output {options.output} must be a file in an existing folder")
    scene = wheel() if options.scene is None else read_scene(options.scene)
    began = time.monotonic()
    with function_executor(options) as executor:
        image = render(scene, options.width, options.height, options.samples, executor)
    image.save(options.output)
    count = len(tiles(options.width, options.height, options.samples))
    seconds = time.monotonic() - began
    print(f"{options.width} × {options.height} pixels in {count:,} tiles, {seconds:.1f} s")
    print(f"wrote {options.output}")


if __name__ == "__main__":
    with stop_on_errors(BadScene):
        main(sys.argv[1:])
