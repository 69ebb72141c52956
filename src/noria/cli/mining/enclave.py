"""The options and notices that the commands of miners with an enclave share."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated

import typer

from noria.operate.miner.settings import SIMULATED_NETWORK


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


def notify_if_simulated(is_simulated: bool) -> None:
    """Print the notice about simulated enclaves on standard error."""
    if is_simulated:
        typer.echo(SIMULATED_NETWORK, err=True)
