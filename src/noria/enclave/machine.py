"""Chooses the enclave that this machine runs."""

from __future__ import annotations

from collections.abc import Sequence

from noria.enclave.image import REBUILD, SIZES_GIB, Image, Launch, image_folder, load_images
from noria.enclave.image_tools import EnclaveUnavailable, Gramine
from noria.enclave.machine_facts import Machine, check_aesm, check_hardware
from noria.primitives.system.limits import total_cores
from noria.primitives.types import GIB


def plan_launch(units: int | None = None, machine: Machine | None = None) -> Launch:
    """Return how to start an enclave for `units` at a time, by default one for each core.

    The enclave may hold more or fewer units: see `choose_image`. This function blocks, but contacts nothing.

    Raises
    ------
    EnclaveUnavailable
        With the first item that the machine lacks.
    """
    machine = machine or Machine.read()
    for result in (*check_hardware(machine), check_aesm(machine)):
        if result.status == "fail":
            raise EnclaveUnavailable(result.detail, f"{result.advice} (see `noria enclave check`)")
    gramine = Gramine.find()
    return Launch.of(choose_image(load_images(image_folder(), gramine), machine.epc_bytes, units), gramine)


def fitting_images(images: Sequence[Image], epc_bytes: int) -> list[Image]:
    """Return the images that fit in the encrypted memory, or raise `EnclaveUnavailable`.

    The smallest size always counts, because Linux can swap an enclave's pages.
    """
    limit_gib = max(epc_bytes // GIB, SIZES_GIB[0])
    fitting = [image for image in images if image.size_gib <= limit_gib]
    if not fitting:
        cause = f"the smallest built enclave has {images[0].size_gib} GiB, more than the encrypted memory"
        raise EnclaveUnavailable(cause, f"{REBUILD} to build all sizes")
    return fitting


def choose_image(images: Sequence[Image], epc_bytes: int, units: int | None = None) -> Image:
    """Among the images that fit, return the smallest that runs `units`, or else the largest."""
    wanted = units or total_cores()
    fitting = fitting_images(images, epc_bytes)
    return next((image for image in fitting if image.units >= wanted), fitting[-1])
