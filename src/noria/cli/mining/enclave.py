"""The options and notices that the commands of miners with an enclave share."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated

import typer

from noria.attestation.quotes import SIMULATED_NOTICE
from noria.node.config import check_pccs
from noria.node.errors import InvalidConfiguration
from noria.primitives.errors import BadArgument, bad_argument


@dataclass(frozen=True, slots=True)
class EnclaveOptions:
    """The options of a miner's enclave, named like the settings of `noria.node.config.NodeConfig`."""

    enclave: Annotated[
        bool | None,
        typer.Option(
            "--enclave/--no-enclave",
            help="Also run confidential jobs in an SGX enclave, simulated if the network is.",
            show_default="no",
        ),
    ] = None
    pccs: Annotated[
        str | None,
        typer.Option(
            metavar="URL", help="Source of the enclave's collateral.", show_default="Intel's service"
        ),
    ] = None
    register_enclave: Annotated[
        bool | None,
        typer.Option(
            "--register-enclave/--no-register-enclave",
            help="Put the enclave's quote, with the processor's identity, on chain.",
            show_default="yes",
        ),
    ] = None


def check_enclave_options(*, enclave: bool, pccs: str | None, registers: bool, has_bond: bool) -> None:
    """Raise `BadArgument` if the options contradict each other."""
    if not has_bond and not enclave:
        raise BadArgument("--no-bond needs --enclave: only an attested machine can be hired without a bond")
    if not has_bond and not registers:
        raise BadArgument("--no-bond needs a registered enclave: pass --register-enclave")
    if pccs is not None and not enclave:
        raise BadArgument("--pccs applies only to an enclave: add --enclave")
    with bad_argument(InvalidConfiguration, prefix="--"):
        check_pccs(pccs)


def notify_if_simulated(is_simulated: bool) -> None:
    """Print the notice about simulated enclaves on standard error."""
    if is_simulated:
        typer.echo(f"this network's enclaves are {SIMULATED_NOTICE}", err=True)
