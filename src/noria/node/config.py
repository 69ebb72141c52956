"""Node configuration from flags, environment variables and a TOML file.

A flag overrides the variable ``NORIA_<NAME>``, which overrides the file, which overrides the default. Errors
name the source of the invalid value.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Mapping
from dataclasses import MISSING, dataclass, field, fields
from difflib import get_close_matches
from ipaddress import ip_address
from pathlib import Path
from typing import Any, Final, get_type_hints

from noria.hosting.gateway.settings import GatewaySettings, InvalidGatewaySettings
from noria.node.errors import InvalidConfiguration, InvalidSetting
from noria.node.logs import LEVELS
from noria.primitives.amounts import InvalidAmount, parse_amount
from noria.primitives.text import as_utf8

ENVIRONMENT_PREFIX: Final = "NORIA_"
PASSWORD_VARIABLE: Final = f"{ENVIRONMENT_PREFIX}PASSWORD_FILE"
"""Wallets read this variable too, so it may be set for a node that does not mine."""
TYPO_SIMILARITY: Final = 0.75
"""Similarity (0 to 1) at which a variable counts as a misspelt setting. Other commands' variables score less.
"""
CONFIG_BYTES_MAX: Final = 1 << 20
PORT_MAX: Final = 65_535
WORKERS_MAX: Final = 1_024
PEERS_MAX: Final = 256
RELAY_MODES: Final = ("auto", "off")
OWN_RELAYS_MAX: Final = 3
LIST_MAX: Final = 256
JOB_STORAGE_MB_MIN: Final = 64
JOB_STORAGE_MB_MAX: Final = 1 << 24
KEEP_DAYS_MIN: Final = 10
"""Blocks must outlast the waiting time of bonds."""
KEEP_DAYS_MAX: Final = 36_500
_MULTIADDRESS: Final = re.compile(
    r"/(?P<kind>ip4|ip6|dns|dns4|dns6)/(?P<host>[^/\s]{1,253})/tcp/(?P<port>\d{1,5})"
    r"(/p2p/[1-9A-HJ-NP-Za-km-z]{1,128})?"
)
_TRUE = ("true", "yes", "on", "1")
_FALSE = ("false", "no", "off", "0")


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeConfig:
    """The settings of a full node.

    Attributes
    ----------
    data_dir
        The folder for all of the node's data, created if missing.
    spec
        The chain specification's file. Defaults to the one stored in ``data_dir``.
    listen
        Addresses to accept peers on, such as ``/ip4/0.0.0.0/tcp/30400``. Port 0 selects a free port.
    external
        Addresses to advertise to peers, if they differ from ``listen``.
    bootstrap
        Addresses of peers that the node keeps dialling.
    relay
        ``auto`` relays for registered miners while this node is public; ``off`` never does.
    own_relays
        Addresses of at most three relays that a miner uses before those of public nodes.
    mdns
        Whether to discover peers on the local network.
    peers
        Target number of connections, 0 to 256. Below it, the node dials known peers.
    rpc_host, rpc_port
        The address that serves JSON-RPC, the web pages, metrics and health.
    rpc_own
        Whether other machines may also see the earnings by day and the state of this machine.
    cors_origins, allowed_hosts
        Additional browser origins and host names that the RPC server accepts.
    workers
        Number of processes that re-execute certificates' units, 1 to 1,024.
    miner_keystore
        The miner's EIP-2335 key file. Without it, the node only follows the chain.
    miner_address
        The address of the miner's account.
    password_file
        A file whose first line is the password of the key files.
    miner_account_keystore
        A ``noria account`` keystore folder with the miner's account key, which signs receipts and settlement
        transactions. Without it, the miner accepts no jobs.
    fee_recipient
        The account that receives tips and rewards. Defaults to the miner.
    mine_jobs
        Whether the miner accepts jobs. Requires ``miner_account_keystore`` to take effect.
    jury
        Whether a miner that accepts jobs also serves on the court's juries.
    job_workers
        Number of processes that run the units of jobs, at most 1,024. 0 means one per core.
    job_storage_mb
        Disk quota for requesters' uploads, in MiB; at least 64.
    models
        The folder of the models that the miner offers. Defaults to the user's installed models.
    install_models
        Whether the miner installs any model that a requester on this machine sends.
    enclave
        Whether the miner also runs confidential jobs. The enclave is simulated if the chain says so.
    pccs
        The URL of a cache for the enclave's collateral. Defaults to Intel's service.
    register_enclave
        Whether to keep the enclave registered on chain, which publishes the processor's identity.
    unbonded_ask
        The price per fuel of a registered enclave's miner while it has no bond, such as ``0.002 gwei``.
    oracle
        Whether the miner takes a seat in the oracle and reports pages. Requires ``miner_account_keystore``.
    oracle_hosts, oracle_roots
        Hosts to fetch from a fixed address, each as ``NAME=IP:PORT``, and a PEM file with roots for them.
    oracle_deny, oracle_proxy
        Hosts that the reporter refuses, and the URL of an HTTP proxy for the others.
    oracle_storage_mb
        Disk quota for the records of observations, in MiB; at least 64.
    native
        Whether the miner runs members' programs in a jail. The other native settings need it to take effect.
    native_for
        The accounts that may do so, instead of the chain's members.
    native_paths, native_pythons
        Absolute paths of further folders that calls may read, and of further Python interpreters.
    native_storage_mb
        Disk quota for native files, packages and scratch space, in MiB. Defaults to half the free disk.
    hosting, hosting_apps
        Whether the miner hosts web applications, and how many at most. The node enrols it on chain.
    gateway, gateway_host, gateway_fallback
        The port and address that serve hosted applications, and whether a free port replaces a taken one.
    gateway_domain, gateway_custom, gateway_block, gateway_proxy, gateway_rate
        See `noria.hosting.gateway.settings.GatewaySettings`. A custom domain has the form ``DOMAIN=NAME``.
    programs
        A folder with pinned modules in addition to the bundled ones.
    archive
        Whether to keep every state and block.
    keep_blocks_days
        Days for which the node keeps blocks and receipts, at least 10. 0 keeps all blocks, while the node
        still removes old states.
    checkpoint, full
        Where a new folder starts: at ``EPOCH:ROOT`` or a later checkpoint of its chain, or at genesis. By
        default, the bootstrap peers supply a checkpoint.
    state_bytes_max
        Size above which the download of a checkpoint's state stops.
    log_level, log_json
        The lowest level logged to standard error, and whether to log JSON lines.
    """

    data_dir: Path = Path("noria-data")
    spec: Path | None = None
    listen: tuple[str, ...] = ("/ip4/0.0.0.0/tcp/30400",)
    external: tuple[str, ...] = ()
    bootstrap: tuple[str, ...] = ()
    relay: str = "auto"
    own_relays: tuple[str, ...] = ()
    mdns: bool = False
    peers: int = 16
    rpc_host: str = "127.0.0.1"
    rpc_port: int = 8545
    cors_origins: tuple[str, ...] = ()
    allowed_hosts: tuple[str, ...] = ()
    workers: int = 1
    miner_keystore: Path | None = None
    miner_address: str | None = None
    password_file: Path | None = None
    miner_account_keystore: Path | None = None
    fee_recipient: str | None = None
    mine_jobs: bool = True
    jury: bool = True
    job_workers: int = 0
    job_storage_mb: int = 4_096
    enclave: bool = False
    pccs: str | None = None
    register_enclave: bool = True
    unbonded_ask: str | None = None
    oracle: bool = False
    oracle_hosts: tuple[str, ...] = ()
    oracle_roots: Path | None = None
    oracle_deny: tuple[str, ...] = ()
    oracle_proxy: str | None = field(default=None, repr=False)
    oracle_storage_mb: int = 4_096
    programs: Path | None = None
    archive: bool = False
    keep_blocks_days: int = 20
    checkpoint: str | None = None
    full: bool = False
    state_bytes_max: int = 64 << 30
    log_level: str = "info"
    log_json: bool = False
    models: Path | None = None
    install_models: bool = False
    rpc_own: bool = False
    native: bool = False
    native_for: tuple[str, ...] = ()
    native_paths: tuple[str, ...] = ()
    native_pythons: tuple[str, ...] = ()
    native_storage_mb: int | None = None
    hosting: bool = False
    hosting_apps: int = 16
    gateway: int | None = None
    gateway_host: str = "127.0.0.1"
    gateway_fallback: bool = False
    gateway_domain: str = "localhost"
    gateway_custom: tuple[str, ...] = ()
    gateway_block: tuple[str, ...] = ()
    gateway_proxy: tuple[str, ...] = ()
    gateway_rate: int = 10

    def __post_init__(self) -> None:
        """Validate the settings and their combinations.

        Raises
        ------
        InvalidSetting
            If a value is out of bounds or requires a setting that is missing.
        """
        _within("rpc_port", self.rpc_port, 0, PORT_MAX)
        _within("workers", self.workers, 1, WORKERS_MAX)
        _within("peers", self.peers, 0, PEERS_MAX)
        _within("job_workers", self.job_workers, 0, WORKERS_MAX)
        _within("job_storage_mb", self.job_storage_mb, JOB_STORAGE_MB_MIN, JOB_STORAGE_MB_MAX)
        if self.keep_blocks_days:
            _within("keep_blocks_days", self.keep_blocks_days, KEEP_DAYS_MIN, KEEP_DAYS_MAX)
        _within("state_bytes_max", self.state_bytes_max, 1 << 20, 1 << 50)
        check_start(self.checkpoint, replays=self.full or self.archive)
        if self.log_level not in LEVELS:
            raise InvalidSetting("log_level", f"{self.log_level!r} is not one of {', '.join(LEVELS)}")
        _check_relays(self.relay, self.own_relays)
        if not self.listen:
            raise InvalidSetting("listen", "is empty; give an address like /ip4/0.0.0.0/tcp/30400")
        for name in ("listen", "external", "bootstrap"):
            for address in getattr(self, name):
                if not _is_multiaddress(address):
                    raise InvalidSetting(
                        name, f"{address!r:.80} is not an address; use the form /ip4/192.0.2.1/tcp/30400"
                    )
                if name != "bootstrap" and address.startswith("/dns"):
                    raise InvalidSetting(name, f"{address!r:.80} has a host name: use an IP address")
        for name in ("miner_address", "fee_recipient"):
            _check_address(name, getattr(self, name))
        if self.miner_keystore is not None and self.miner_address is None:
            raise InvalidSetting(
                "miner_address", "is missing; miner_keystore requires the miner's account address"
            )
        if self.miner_keystore is not None and self.password_file is None:
            raise InvalidSetting("password_file", "is missing; it is required to decrypt miner_keystore")
        for name in ("miner_address", "password_file", "miner_account_keystore", "fee_recipient"):
            if self.miner_keystore is None and getattr(self, name) is not None:
                raise InvalidSetting(name, "applies only to a miner, but miner_keystore is missing")
        for name in ("enclave", "hosting"):
            if getattr(self, name) and not self.takes_jobs:
                raise InvalidSetting(name, "needs a miner with miner_account_keystore and mine_jobs")
        check_pccs(self.pccs)
        _within("oracle_storage_mb", self.oracle_storage_mb, JOB_STORAGE_MB_MIN, JOB_STORAGE_MB_MAX)
        if self.oracle:
            from noria.node.services.oracle_settings import fetch_settings

            if not self.takes_jobs:
                raise InvalidSetting("oracle", "needs a miner with miner_account_keystore and mine_jobs")
            fetch_settings(self.oracle_hosts, self.oracle_roots, self.oracle_deny, self.oracle_proxy)
        self._check_native()
        _within("hosting_apps", self.hosting_apps, 1, LIST_MAX)
        _within("gateway", self.gateway or 0, 0, PORT_MAX)
        self.gateway_settings()
        if self.unbonded_ask is not None:
            try:
                parse_amount(self.unbonded_ask)
            except InvalidAmount as error:
                raise InvalidSetting("unbonded_ask", str(error)) from None

    def _check_native(self) -> None:
        if self.native and not self.takes_jobs:
            raise InvalidSetting("native", "needs a miner with miner_account_keystore and mine_jobs")
        for account in self.native_for:
            _check_address("native_for", account)
        for name in ("native_paths", "native_pythons"):
            for path in getattr(self, name):
                if not Path(path).is_absolute():
                    raise InvalidSetting(name, f"{path!r:.80} is not an absolute path")
        if self.native_storage_mb is not None:
            _within("native_storage_mb", self.native_storage_mb, JOB_STORAGE_MB_MIN, JOB_STORAGE_MB_MAX)

    def gateway_settings(self) -> GatewaySettings:
        """Return how the gateway treats its visitors, or raise `InvalidSetting`."""
        custom = dict(each.partition("=")[::2] for each in self.gateway_custom)
        try:
            return GatewaySettings(
                self.gateway_domain, custom, self.gateway_block, self.gateway_proxy, self.gateway_rate
            )
        except InvalidGatewaySettings as error:
            raise InvalidSetting(f"gateway_{error.args[0]}", error.args[1]) from None

    @property
    def takes_jobs(self) -> bool:
        """Whether the miner accepts jobs from requesters."""
        return self.mine_jobs and self.miner_account_keystore is not None


@dataclass(frozen=True, slots=True)
class Setting:
    """A setting's value and its source: ``"flag"``, a variable name, a file name or ``"default"``."""

    name: str
    value: Any
    origin: str


def load_config(
    file: Path | None, environment: Mapping[str, str], flags: Mapping[str, Any]
) -> tuple[NodeConfig, list[Setting]]:
    """Merge the file, the environment and the flags into one configuration.

    Parameters
    ----------
    file
        A TOML file whose keys are fields of `NodeConfig`, or `None`.
    environment
        Variables such as ``NORIA_DATA_DIR``. Commas separate list items.
    flags
        Values by setting name. `None` and empty lists count as unset.

    Returns
    -------
    tuple
        The configuration, and every value with its source.

    Raises
    ------
    InvalidConfiguration
        For the first invalid value. The message names the value and its source.
    """
    hints = get_type_hints(NodeConfig)
    found: dict[str, tuple[Any, str]] = {}

    def put(name: str, value: Any, origin: str) -> None:
        # Deny lists add up, because a replaced one would silently lift a ban.
        if name in ("oracle_deny", "gateway_block") and name in found:
            lists = (_convert(name, hints[name], *each, file) for each in (found[name], (value, origin)))
            value = list(dict.fromkeys(host for hosts in lists for host in hosts))
        found[name] = (value, origin)

    for name, value in _file(file).items():
        if name not in hints:
            raise InvalidConfiguration(f"{file}: there is no setting {name!r}{_similar(name, hints)}")
        found[name] = (value, str(file))
    for name in hints:
        variable = ENVIRONMENT_PREFIX + name.upper()
        if environment.get(variable):
            put(name, environment[variable], variable)
    _check_variables(environment, hints)
    for name, value in flags.items():
        if value is not None and value != [] and value != ():
            put(name, value, "flag")
    if "miner_keystore" not in found and found.get("password_file", ("", ""))[1] == PASSWORD_VARIABLE:
        del found["password_file"]
    values = {
        name: _convert(name, hints[name], value, origin, file) for name, (value, origin) in found.items()
    }
    try:
        config = NodeConfig(**values)
    except InvalidSetting as error:
        if error.setting not in found or (origin := found[error.setting][1]) == "flag":
            raise
        raise InvalidConfiguration(f"{origin}: {error}") from None
    settings = [
        Setting(
            each.name,
            getattr(config, each.name) if each.repr or each.name not in found else "(hidden)",
            found[each.name][1] if each.name in found else "default",
        )
        for each in fields(NodeConfig)
        if each.default is not MISSING
    ]
    return config, settings


def check_start(checkpoint: str | None, *, replays: bool) -> None:
    """Raise `InvalidSetting` if a checkpoint is malformed, or set for a node that replays."""
    if checkpoint is None:
        return
    from noria.light.checkpoints import parse_checkpoint
    from noria.light.errors import LightError

    if replays:
        raise InvalidSetting("checkpoint", "`full` and `archive` start at genesis: set only one of them")
    try:
        parse_checkpoint(checkpoint)
    except LightError as error:
        raise InvalidSetting("checkpoint", str(error)) from None


def check_pccs(url: str | None) -> None:
    """Raise `InvalidSetting` if a source of collateral is not an HTTP URL."""
    if url is not None and not re.fullmatch(r"https?://[^/\s]+\S*", url):
        raise InvalidSetting("pccs", f"{url!r:.80} is not a URL; use the form https://HOST:8081")


def _file(path: Path | None) -> dict[str, Any]:
    if path is None:
        return {}
    try:
        with path.open("rb") as file:
            data = file.read(CONFIG_BYTES_MAX + 1)
        if len(data) > CONFIG_BYTES_MAX:
            raise InvalidConfiguration(f"{path}: is longer than {CONFIG_BYTES_MAX} bytes")
        return tomllib.loads(as_utf8(data).decode())
    except OSError as error:
        raise InvalidConfiguration(f"{path}: cannot be read ({error.strerror})") from None
    except (tomllib.TOMLDecodeError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidConfiguration(f"{path}: invalid TOML: {error}") from None


def _check_variables(environment: Mapping[str, str], hints: Mapping[str, Any]) -> None:
    """Reject misspelt settings. Ignore other variables, which may belong to wallets or other programs."""
    for variable, value in environment.items():
        name = variable.removeprefix(ENVIRONMENT_PREFIX).lower()
        if not value or not variable.startswith(ENVIRONMENT_PREFIX):
            continue
        close = get_close_matches(name, hints, 1, TYPO_SIMILARITY)
        if close and variable != ENVIRONMENT_PREFIX + close[0].upper():
            raise InvalidConfiguration(
                f"{variable}: there is no setting {name!r}; did you mean"
                f" {ENVIRONMENT_PREFIX}{close[0].upper()}?"
            )


def _similar(name: str, known: Mapping[str, Any]) -> str:
    close = get_close_matches(name, known, 1)
    return f"; did you mean {close[0]!r}?" if close else f"; valid settings: {', '.join(known)}"


def _convert(name: str, kind: Any, value: Any, origin: str, file: Path | None) -> Any:
    where = name if origin == "flag" else f"{origin}: {name}"
    # TOML values are typed, but environment variables are always strings.
    text = origin.startswith(ENVIRONMENT_PREFIX) and isinstance(value, str)
    if name == "oracle_hosts" and isinstance(value, dict):
        if not all(isinstance(address, str) for address in value.values()):
            raise InvalidConfiguration(f'{where}: quote both sides, as in "api.test" = "127.0.0.1:8443"')
        value = [f"{host}={address}" for host, address in value.items()]
    if kind == tuple[str, ...]:
        items = value.split(",") if text else value
        if not isinstance(items, list | tuple) or not all(isinstance(item, str) for item in items):
            raise InvalidConfiguration(f"{where}: {value!r:.80} is not a list of strings")
        if len(items) > LIST_MAX:
            raise InvalidConfiguration(f"{where}: has {len(items)} entries, at most {LIST_MAX} are allowed")
        return tuple(item.strip() for item in items if item.strip())
    if kind is bool:
        if isinstance(value, bool):
            return value
        if text and value.lower() in _TRUE + _FALSE:
            return value.lower() in _TRUE
        raise InvalidConfiguration(f"{where}: {value!r:.80} is neither true nor false")
    if kind in (int, int | None):
        if text and value.strip().isdecimal():
            return int(value)
        if type(value) is not int:
            raise InvalidConfiguration(f"{where}: {value!r:.80} is not an integer")
        return value
    if isinstance(value, Path):
        return value
    if not isinstance(value, str):
        raise InvalidConfiguration(f"{where}: {value!r:.80} is not a string")
    if kind in (str, str | None):
        return value
    path = Path(value).expanduser()
    # Paths in a file are relative to that file, not to the working directory.
    return file.absolute().parent / path if file is not None and origin == str(file) else path


def _within(name: str, value: int, least: int, most: int) -> None:
    if not least <= value <= most:
        raise InvalidSetting(name, f"{value} is out of bounds, {least} to {most}")


def _is_multiaddress(text: str) -> bool:
    found = _MULTIADDRESS.fullmatch(text)
    if found is None or int(found["port"]) > PORT_MAX:
        return False
    if found["kind"].startswith("dns"):
        return True
    try:
        return ip_address(found["host"]).version == int(found["kind"][2])
    except ValueError:
        return False


def _check_relays(mode: str, addresses: tuple[str, ...]) -> None:
    if mode not in RELAY_MODES:
        raise InvalidSetting("relay", f"{mode!r:.80} is neither auto nor off; addresses go in own_relays")
    if len(addresses) > OWN_RELAYS_MAX:
        raise InvalidSetting("own_relays", f"only {OWN_RELAYS_MAX} relays fit on a card: name fewer")
    for address in addresses:
        if not (_is_multiaddress(address) and address.startswith("/ip") and "/p2p/" in address):
            raise InvalidSetting(
                "own_relays",
                f"{address!r:.80} is not an IP address with a peer id; use the address that"
                " `noria relay` prints, such as /ip4/192.0.2.1/tcp/30400/p2p/12D3KooW…",
            )


def _check_address(name: str, value: str | None) -> None:
    if value is None:
        return
    from noria.primitives.addresses import parse_address

    try:
        parse_address(value)
    except ValueError as error:
        raise InvalidSetting(name, str(error)) from None
