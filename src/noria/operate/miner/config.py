"""Builds the settings of the node in a miner's folder, for `noria mine`, members and founders."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

from noria.execution.accounts import Keystore
from noria.node.config import NodeConfig
from noria.node.config_file import LIMITS, changes_to, describe_settings, read_settings, write_settings
from noria.node.config_sources import Setting, from_origin, from_variables, is_unset, merge_config
from noria.node.errors import InvalidConfiguration, InvalidSetting
from noria.operate.miner.folder import ACCOUNT, CONFIG, KEY, NODE, PASSWORD
from noria.operate.miner.network import NetworkTarget
from noria.operate.miner.options import MiningOptions, usable_cores
from noria.operate.miner.settings import check_enclave_options
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import BadArgument, bad_argument
from noria.primitives.types import Address

LOCAL_LISTEN: Final = "/ip4/127.0.0.1/tcp/0"


def saved_options(folder: Path) -> dict[str, Any]:
    """Return the values in a folder's ``node.toml``, or raise `BadArgument`."""
    with bad_argument(InvalidConfiguration):
        return read_settings(folder / CONFIG)


def describe_saved(folder: Path, values: Mapping[str, Any], warn: Callable[[str], None]) -> str:
    """Tell the owner what a folder's ``node.toml`` holds, if anything, and `warn` of what has no effect."""
    kept = {name: value for name, value in values.items() if value is not None}
    if kept.pop("workers", None) is not None:
        warn(f"`workers` in {folder / CONFIG} has no effect: to limit the cores, rename it to `job_workers`")
    saved = describe_settings(kept)
    remedy = "this command's options change that, and the file takes the settings that have no option"
    return saved and f"{folder / CONFIG} keeps {saved}; {remedy}"


def miner_config(
    folder: Path,
    options: Mapping[str, Any],
    *,
    defaults: Mapping[str, Any],
    fixed: Mapping[str, Any],
    has_bond: bool,
) -> tuple[NodeConfig, list[Setting]]:
    """Merge a command's `defaults`, then the folder's file, then `options`. The folder need not exist yet.

    An empty option hides the file's value. The file may set neither the keys nor what is `fixed`.

    Raises
    ------
    BadArgument, NeedsLinux
        If the merged settings are invalid.
    """
    file = folder / CONFIG
    saved = saved_options(folder)
    owned = {**_folder_settings(folder), **fixed}
    if refused := [name for name in saved if name in owned]:
        raise BadArgument(f"{file}: remove {refused[0]}, because the miner's folder decides it")
    given = {name: value for name, value in options.items() if value != saved.get(name)}
    kept = {name: value for name, value in saved.items() if name not in given or not is_unset(given[name])}
    merged = kept | given
    # The cores have another default here, and 0 selects it.
    cores = {} if merged.get("job_workers") else {"job_workers": usable_cores(0)}
    sources = [
        *from_origin("default", defaults),
        *from_variables(os.environ, _variables(merged)),
        *(Setting(name, value, str(file)) for name, value in kept.items()),
        *from_origin("flag", given),
        *from_origin("default", cores),
        *from_origin("folder", owned),
    ]
    with bad_argument(InvalidConfiguration):
        try:
            config, settings = merge_config(sources, file)
        except InvalidSetting as error:
            raise BadArgument(error.for_flag()) from None
    check_enclave_options(
        enclave=config.enclave, pccs=given.get("pccs"), registers=config.register_enclave, has_bond=has_bond
    )
    for name in () if has_bond else ("hosting", "agents", "oracle", "native"):
        if getattr(config, name) is not getattr(NodeConfig(), name):
            raise BadArgument(f"--{name} needs a bonded miner: turn it off, or mine with a bond")
    return config, settings


def _folder_settings(folder: Path) -> dict[str, Any]:
    # Commands check the settings before they create the account.
    accounts = Keystore(folder / ACCOUNT).list() if folder.is_dir() else []
    return {
        "data_dir": folder / NODE,
        "miner_keystore": folder / KEY,
        "miner_address": checksum_address(accounts[0].address if accounts else Address(bytes(20))),
        "password_file": folder / PASSWORD,
        "miner_account_keystore": folder / ACCOUNT,
        "mine_jobs": True,
        **dict.fromkeys(("spec", "network", "bootstrap")),
    }


def _variables(settings: Mapping[str, Any]) -> list[str]:
    """Name the settings whose variables a miner reads. The others could give a consent by accident."""
    names = ["trust_clock"]
    if settings.get("oracle"):
        names += ["oracle_deny", "oracle_proxy"]
    if settings.get("native_connect"):
        # Other users of the machine can read a password on a command line, but not in a variable.
        names.append("native_proxy")
    return names


def mine_config(
    folder: Path, options: MiningOptions, target: NetworkTarget | None = None
) -> tuple[NodeConfig, list[Setting]]:
    """Return `miner_config` for `noria mine`. Without a `target`, the result serves only as a check."""
    defaults: dict[str, Any] = {"rpc_port": 0}
    fixed: dict[str, Any] = {}
    if target is not None:
        network = None if target.locator is None else str(target.locator)
        fixed = {"spec": target.spec, "network": network, "bootstrap": target.bootstrap}
        if target.is_on_this_machine:
            defaults["listen"] = (LOCAL_LISTEN,)
    given = dict(options.settings)
    if options.ask is not None:
        given["unbonded_ask"] = f"{options.ask} wei"
    return miner_config(
        folder.absolute(), given, defaults=defaults, fixed=fixed, has_bond=not options.no_bond
    )


def keep_limits(folder: Path, options: Mapping[str, Any], warn: Callable[[str], None]) -> list[str]:
    """Save the options of `noria mine` that restrict the miner, and describe its next start."""
    saved = saved_options(folder)
    changes = changes_to(saved, options)
    lasting = {*LIMITS, "install_runtimes"}  # The node itself remembers that one.
    # Other people's scripts rely on these.
    lasting.update(("machine_name", "labels"))
    # A consent in the file must not return after an option has withdrawn it.
    lasting.update(
        name for name in saved if options.get(name) is False or options.get(name) in ("none", ["none"])
    )
    if changes.get("agents_only"):
        # This limit is invalid without the port, which admits only the holders of the owner's tickets.
        lasting.update(("agents", "agents_host", "agents_only"))
    try:
        write_settings(folder / CONFIG, {name: value for name, value in changes.items() if name in lasting})
    except InvalidConfiguration as error:
        warn(f"the next start will lack this run's limits, because {error}")
    lines = [describe_saved(folder, saved_options(folder), warn)]
    if passing := describe_settings({name: options[name] for name in changes if name not in lasting}):
        lines.append(f"only this run has {passing}; to keep a setting, add it to {folder / CONFIG}")
    return list(filter(None, lines))
