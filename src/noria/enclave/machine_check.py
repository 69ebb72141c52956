"""Checks whether this machine can run an enclave that requesters accept."""

from __future__ import annotations

import asyncio
import secrets
import time
from contextlib import closing
from dataclasses import dataclass, field
from typing import Final

from noria.attestation.download import CollateralUnavailable, download_collateral
from noria.attestation.identities import report_data
from noria.attestation.outdated import outdated_components
from noria.attestation.patch_levels import Shortfall, find_shortfall
from noria.attestation.quotes import INTEL_ROOT, Claims, InvalidQuote, read_origin, trim_quote, verify_quote
from noria.enclave.image import REBUILD, Image, Launch, image_folder, load_images
from noria.enclave.image_tools import GRAMINE_VERSION, EnclaveUnavailable, Gramine
from noria.enclave.machine import fitting_images
from noria.enclave.machine_facts import QCNL_FILE, Machine, check_aesm, check_hardware, check_pccs_setting
from noria.enclave.process import EnclaveFailed, WorkerCommand, running_worker
from noria.primitives.diagnostics.checks import CheckResult
from noria.primitives.types import Address, Hash32
from noria.work.pool.enclave_connection import EnclaveRefused
from noria.work.pool.enclave_pool import EnclavePool
from noria.work.runtimes import Progress
from noria.work.workers import MachineFailure

CHECKS: Final = (
    *("processor", "BIOS", "driver", "permissions", "EPC", "AESM", "PCCS"),
    *("Gramine", "image", "units", "quote", "collateral", "TCB", "next TCB"),
)

_OTHER_SOURCE: Final = "check this machine's clock, and refresh the PCCS or name another with --pccs"
_REMEDIES: Final = {
    "revoked-certificate": "update the BIOS and register the machine with Intel again",
    "revoked-tcb": "update the BIOS",
    "unknown-tcb": "update the BIOS",
    "debug": REBUILD,
    "root": "use Intel's quote service on a production processor",
}


@dataclass(slots=True)
class Report:
    """The findings about a machine.

    Attributes
    ----------
    checks
        The results, in the order of `CHECKS`.
    images
        The built sizes that fit in this machine.
    claims
        The contents of the trial quote, if it is valid.
    """

    checks: list[CheckResult] = field(default_factory=list)
    images: list[Image] = field(default_factory=list)
    claims: Claims | None = None

    @property
    def failed(self) -> bool:
        """Whether any check has failed."""
        return any(result.status == "fail" for result in self.checks)

    @property
    def skipped(self) -> list[str]:
        """The checks that an earlier failure has prevented."""
        made = {result.name for result in self.checks}
        return [name for name in CHECKS if name not in made]


def check_machine(machine: Machine, pccs: str, progress: Progress, *, root: bytes = INTEL_ROOT) -> Report:
    """Run all checks. Only a machine that has produced a quote contacts `pccs`, the source of collateral."""
    report = Report(list(check_hardware(machine)))
    has_sgx = not report.failed
    add = report.checks.append
    add(check_aesm(machine))
    add(check_pccs_setting(machine))
    step = "Gramine"
    try:
        gramine = Gramine.find()
        add(CheckResult(step, "ok", f"version {GRAMINE_VERSION}"))
        step = "image"
        images = load_images(image_folder(), gramine)
        add(_describe_images(images))
        if has_sgx:
            step = "units"
            report.images = fitting_images(images, machine.epc_bytes)
            largest = report.images[-1]
            add(CheckResult(step, "ok", f"{largest.units} at a time, in {largest.size_gib} GiB"))
        if report.failed:
            return report

        step, image = "quote", images[0]
        progress(f"starting an enclave of {image.size_gib} GiB", -1)
        quote, expected_data = trial_quote(Launch.of(image, gramine))
        add(CheckResult(step, "ok", f"the enclave of {image.size_gib} GiB started and gave a quote"))
        step = "collateral"
        progress("downloading collateral", -1)
        claims, outdated = _evaluate(quote, pccs, root, early=False)
        if (claims.code, claims.report_data) != (image.code, expected_data):
            raise EnclaveUnavailable("the quote names another image or other keys", REBUILD)
    except EnclaveUnavailable as error:
        add(CheckResult(step, "fail", error.cause, error.remedy))
        return report
    add(CheckResult(step, "ok", "the quote is valid"))
    next_tcb, accepted_early = _check_next_tcb(claims, quote, pccs, root)
    # A miner offers the early collateral if the machine meets it.
    report.claims = accepted_early or claims
    report.checks += _check_tcb(report.claims, outdated), next_tcb
    return report


def _describe_images(images: list[Image]) -> CheckResult:
    detail = f"built for {', '.join(str(image.size_gib) for image in images)} GiB"
    if all(image.listed for image in images):
        return CheckResult("image", "ok", detail)
    advice = "ask requesters to name the codes in their rules"
    return CheckResult("image", "warn", f"{detail}, with codes that this release does not list", advice)


def _evaluate(quote: bytes, pccs: str, root: bytes, *, early: bool) -> tuple[Claims, list[str]]:
    """Verify a quote as a requester does. Return its claims and the machine's outdated components."""
    try:
        collateral = download_collateral(quote, pccs, early=early)
        claims = verify_quote(quote, collateral, int(time.time()), root=root)
        return claims, outdated_components(quote, collateral)
    except CollateralUnavailable as error:
        raise EnclaveUnavailable(str(error), "try again later, or name another source with --pccs") from error
    except InvalidQuote as error:
        raise EnclaveUnavailable(str(error), _REMEDIES.get(error.kind, _OTHER_SOURCE)) from error


def _check_tcb(claims: Claims, outdated: list[str]) -> CheckResult:
    detail = f"{claims.status} in evaluation {claims.evaluation}"
    if (shortfall := find_shortfall(claims)) is None:
        return CheckResult("TCB", "ok", detail)
    detail += f", which requesters reject by default: {shortfall}"
    return CheckResult("TCB", "fail", detail, _update_advice(shortfall, claims, outdated))


def _check_next_tcb(
    standard: Claims, quote: bytes, pccs: str, root: bytes
) -> tuple[CheckResult, Claims | None]:
    """Check the machine against Intel's early set. Also return those claims if requesters accept them."""
    try:
        claims, outdated = _evaluate(quote, pccs, root, early=True)
    except EnclaveUnavailable as error:
        return CheckResult("next TCB", "warn", error.cause, error.remedy), None
    numbers = f"number {claims.evaluation}; the standard set has {standard.evaluation}"
    detail = f"{claims.status} in Intel's early set ({numbers})"
    if (shortfall := find_shortfall(claims)) is None:
        return CheckResult("next TCB", "ok", detail), claims
    advice = _update_advice(shortfall, claims, outdated)
    return CheckResult("next TCB", "warn", f"{detail}: {shortfall}", advice), None


def _update_advice(shortfall: Shortfall, claims: Claims, outdated: list[str]) -> str:
    if shortfall.setting == "min_evaluation":
        return "meet Intel's early set, and get collateral from a source that has it, such as Intel's own"
    if shortfall.setting == "advisories":
        return "use a newer processor, or ask requesters to list the advisories in their rules"
    advisories = ", ".join(claims.advisories) or "Intel's advisories"
    return (
        "; ".join(outdated) or f"set the BIOS as described in {advisories}, for example hyper-threading off"
    )


# Starts an enclave once, to see whether it gives a quote.


RESTART_AESM: Final = f"check the PCCS setting in {QCNL_FILE}, restart aesmd and read `journalctl -u aesmd`"


def trial_quote(launch: Launch) -> tuple[bytes, bytes]:
    """Return a quote for no miner and no chain, and the report data that it must contain.

    Raises
    ------
    EnclaveUnavailable
        If the enclave does not start or gives no quote.
    """
    try:
        return asyncio.run(_request_quote(launch))
    except (EnclaveRefused, InvalidQuote) as error:
        raise EnclaveUnavailable(str(error), RESTART_AESM) from error
    except (EnclaveFailed, MachineFailure) as error:
        # Gramine contacts AESM before it starts the worker.
        remedy = f"read Gramine's messages above; if they mention AESM, {RESTART_AESM}"
        raise EnclaveUnavailable(str(error), remedy) from error


async def _request_quote(launch: Launch) -> tuple[bytes, bytes]:
    miner = Address(bytes(20))
    chain = Hash32(bytes(32))
    challenge = secrets.token_bytes(32)
    command = WorkerCommand(launch.command, launch.start_seconds, launch.folder, launch.environment)
    async with running_worker(command) as worker:
        with closing(EnclavePool(1, lambda: worker.port)) as pool:
            answer = await asyncio.to_thread(pool.quote, miner, chain, challenge)
    quote = trim_quote(answer.quote)
    read_origin(quote)  # A malformed quote is a fault of the quote service, not of the collateral.
    return quote, report_data(chain, miner, answer.signer, answer.seal_key, challenge)
