"""``noria enclave check``: checks that this machine can run an enclave."""

from __future__ import annotations

from dataclasses import replace
from typing import Annotated

import msgspec
import typer

from noria.attestation.download import INTEL_PCS, CollateralUnavailable, service_address
from noria.cli.shared.checks import print_checks
from noria.cli.shared.command import command
from noria.cli.shared.errors import EXIT_FAILURE
from noria.enclave.image import HARDWARE_NOTICE
from noria.enclave.machine_check import Report, check_machine
from noria.enclave.machine_facts import Machine
from noria.node.logs import configure_logging
from noria.primitives.errors import bad_argument
from noria.primitives.text import one_line
from noria.work.runtimes import stderr_progress

app = typer.Typer()


@command(app, examples=["noria enclave check", "noria enclave check --pccs https://localhost:8081 --json"])
def check(
    pccs: Annotated[
        str | None,
        typer.Option(
            metavar="URL", envvar="NORIA_PCCS", help="Source of collateral.", show_default="Intel's service"
        ),
    ] = None,
    json_output: Annotated[bool, typer.Option("--json", help="Print JSON instead of a table.")] = False,
) -> None:
    """Check that this machine can run an enclave.

    Suggests a fix for each missing item. If nothing is missing, it starts an enclave and verifies its quote
    against Intel's standard and early requirements. Only that step uses the network. The exit code is 1 if a
    check fails.
    """
    with bad_argument(CollateralUnavailable):
        source = service_address(INTEL_PCS if pccs is None else pccs)
    with stderr_progress() as progress:
        configure_logging()  # Gramine's messages go to standard error.
        report = check_machine(Machine.read(), source, progress)
    if json_output:
        _print_json(report)
    else:
        _print_text(report)
    if report.failed:
        raise typer.Exit(EXIT_FAILURE)


def _print_json(report: Report) -> None:
    document = {
        "ready": not report.failed,
        "notice": HARDWARE_NOTICE,
        "checks": report.checks,
        "skipped": report.skipped,
        "images": [image.to_json() for image in report.images],
        "quote": report.claims.to_json() if report.claims else None,
    }
    print(msgspec.json.format(msgspec.json.encode(document), indent=2).decode())


def _print_text(report: Report) -> None:
    # Details may quote other programs and servers.
    print_checks([replace(result, detail=one_line(result.detail)) for result in report.checks])
    for image in report.images:
        print(f"Code for {image.size_gib} GiB: 0x{image.code.hex()}")
    if report.claims:
        print(f"Platform: 0x{report.claims.platform.hex()}")
    if report.skipped:
        print(f"Not checked until the failures are fixed: {', '.join(report.skipped)}.")
    if report.failed:
        print("This machine is not ready. To try simulated enclaves, run `noria network up --enclaves`.")
    else:
        print("This machine is ready for `noria mine --enclave`.")
    print(f"Note: {HARDWARE_NOTICE}.")
