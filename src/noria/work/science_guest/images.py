"""Pillow's images as raw pixels, so that no image parser reads untrusted bytes."""

from __future__ import annotations

from typing import Any, Final

from ..guest.encoder import SCALARS
from .arrays import is_shape
from .libraries import Form, Makers, expect, library

BITS: Final = {
    "1": 1,
    **dict.fromkeys(("L", "P"), 8),
    **dict.fromkeys(("LA", "La", "PA", "I;16", "I;16B", "I;16L"), 16),
    **dict.fromkeys(("RGB", "YCbCr", "LAB", "HSV"), 24),
    **dict.fromkeys(("RGBA", "RGBa", "RGBX", "CMYK", "I", "F"), 32),
}
"""The size of a pixel in each mode."""

INFO: Final = ("background", "dpi", "duration", "exif", "gamma", "icc_profile", "loop", "transparency")
"""The entries of `Image.info` that are kept."""


def form_of(image: Any) -> Form | None:
    """Return the form of an image's current frame."""
    if not isinstance(image, library("PIL.Image").Image) or image.mode not in BITS:
        return None
    pixels = image.tobytes()
    palette = None
    if image.mode in ("P", "PA") and image.palette is not None:
        palette = bytes(image.getpalette(image.palette.mode)), image.palette.mode
    info = {name: image.info[name] for name in INFO if name in image.info and _is_plain(image.info[name])}
    return "image", image.mode, tuple(map(int, image.size)), pixels, palette, info


def _is_plain(value: Any) -> bool:
    return SCALARS.issuperset(map(type, value if type(value) is tuple else (value,)))


def _image(mode: Any, size: Any, pixels: Any, palette: Any, info: Any) -> Any:
    width, height = size
    expect(type(pixels) is bytes and len(pixels) == (width * BITS[mode] + 7) // 8 * height, "all pixels")
    expect(type(info) is dict and set(info) <= set(INFO) and all(map(_is_plain, info.values())), "plain info")
    image = library("PIL.Image").frombytes(mode, size, pixels)
    if palette is not None:
        colours, colour_mode = palette
        expect(type(colours) is bytes and colour_mode in {"RGB", "RGBA"}, "a palette")
        image.putpalette(colours, colour_mode)
    image.info = info
    return image


def cost_of(form: Form) -> int:
    """Return how many containers an image's rows count as. Pillow allocates even for empty ones."""
    expect(is_shape(form[2]), "a size")
    return int(max(form[2]) // 16)


MAKERS: Final[Makers] = {"image": _image}
