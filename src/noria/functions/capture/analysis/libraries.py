"""What Noria knows about libraries: their settings, their seeds, and the names that change no result.

The sandbox's capture and the native one both read these tables. A change to a library goes unsent without a
warning only if it has an entry here. An entry is a full name, and covers all names below it.
"""

from __future__ import annotations

import copyreg
import sys
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache, reduce
from typing import Any, Final

NATIVE: Final = "native"
SANDBOX: Final = "sandbox"
UNKNOWN: Final = object()
"""The default of a setting that tools such as IPython change too. It is sent only if the user's code sets it.
"""
PRINT_OPTIONS: Final = {
    "precision": 8,
    "threshold": 1000,
    "edgeitems": 3,
    "linewidth": 75,
    "suppress": False,
    "nanstr": "nan",
    "infstr": "inf",
    "sign": "-",
    "formatter": None,
    "floatmode": "maxprec",
    "legacy": False,
}
"""NumPy's defaults."""
FLOATING_POINT_CHECKS: Final = {"divide": "warn", "over": "warn", "under": "ignore", "invalid": "warn"}
"""NumPy's defaults."""
FIELD_SIZE: Final = 128 << 10
"""The default of `csv`."""
MPMATH_BITS: Final = 53
"""mpmath's default precision."""


@dataclass(frozen=True, slots=True)
class LibrarySetting:
    """A library's setting, of which a call gets the present value.

    Attributes
    ----------
    title
        Its name in the reference.
    setter
        The full name of the function or attribute that changes it.
    getter
        The library's function that returns the setter's argument, or a dictionary of its keyword arguments.
    default
        What the getter returns after an import, or a function that returns this.
    others
        Further names that change it, such as context managers.
    attributes
        For a setting without a getter: returns the library's attributes that differ from their defaults,
        such as ``mp.prec``. Its argument has the attributes that the call gets anyway.
    """

    title: str
    setter: str
    getter: str = ""
    default: object = UNKNOWN
    others: tuple[str, ...] = ()
    attributes: Callable[[Collection[str]], list[str]] | None = None
    tiers: tuple[str, ...] = (NATIVE, SANDBOX)

    @property
    def library(self) -> str:
        """The top-level name of its library."""
        return self.setter.partition(".")[0]

    def is_changed(self) -> bool:
        """Whether the getter shows another value than the default, whatever has changed it."""
        if self.default is UNKNOWN:
            return False
        # The library may be absent or half imported, or a version without this getter.
        with suppress(AttributeError, KeyError):
            value = getattr(sys.modules[self.library], self.getter)()
            default = self.default() if callable(self.default) else self.default
            if isinstance(default, dict):
                return any(value.get(name, one) != one for name, one in default.items())
            return (str(value) if isinstance(default, str) else value) != default
        return False

    def changed_attributes(self, sent: Collection[str] = ()) -> list[str]:
        """Return the attributes that a call needs beside those that are `sent`."""
        with suppress(AttributeError, KeyError):
            return self.attributes(sent) if self.attributes else []
        return []


def settings_in(used: Collection[str]) -> list[LibrarySetting]:
    """Return the settings of these top-level libraries."""
    return [] if _WITH_SETTINGS.isdisjoint(used) else [one for one in SETTINGS if one.library in used]


def pandas_options() -> list[tuple[str, Any]]:
    """Return the options of pandas that differ from their defaults, with their values."""
    # The public `get_option` warns of every deprecated option.
    config = sys.modules["pandas._config.config"]
    defaults = _pandas_defaults(len(config._registered_options))
    return sorted(_differences(config._global_config, defaults, ""))


@lru_cache(maxsize=1)
def _pandas_defaults(count: int) -> dict[str, Any]:
    """Nest the defaults of `count` options as pandas nests their values. Equal groups compare quickly."""
    defaults: dict[str, Any] = {}
    for name, option in sys.modules["pandas._config.config"]._registered_options.items():
        *groups, last = name.split(".")
        reduce(lambda group, key: group.setdefault(key, {}), groups, defaults)[last] = option.defval
    return defaults


def _differences(values: Any, defaults: Any, name: str) -> Iterator[tuple[str, Any]]:
    if values == defaults:
        return
    if type(defaults) is not dict:
        yield name[1:], values
        return
    for key, default in defaults.items():
        yield from _differences(values[key], default, f"{name}.{key}")


def has_changed_dask_arrays() -> bool:
    """Return whether the section ``array`` of Dask's configuration differs from its defaults."""
    config = sys.modules.get("dask.config")
    if config is None:
        return False
    defaults = config.merge(*(one.get("array", {}) for one in config.defaults))
    return bool(config.get("array", {}) != defaults)


def sklearn_defaults() -> dict[str, Any]:
    """Return the configuration with which each thread of scikit-learn starts."""
    return dict(sys.modules["sklearn._config"]._global_config)


def _pandas_attributes(_sent: Collection[str]) -> list[str]:
    return [f"options.{name}" for name, _ in pandas_options()]


def _mpmath_attributes(sent: Collection[str]) -> list[str]:
    mpmath = sys.modules["mpmath"]
    # Digits are coarser than bits, so they may not give the present precision.
    bits = mpmath.libmp.dps_to_prec(mpmath.mp.dps) if "mp.dps" in sent else MPMATH_BITS
    return [] if mpmath.mp.prec == bits else ["mp.prec"]


DECIMAL: Final = LibrarySetting(
    "The context of `decimal`", "decimal.setcontext", others=("decimal.getcontext", "decimal.localcontext")
)
PANDAS: Final = LibrarySetting(
    "pandas' options",
    "pandas.set_option",
    others=("pandas.option_context", "pandas.reset_option", "pandas.options"),
    attributes=_pandas_attributes,
)
RESOLVERS: Final = LibrarySetting(
    "OmegaConf's resolvers, and `HydraConfig`",
    "omegaconf.OmegaConf.register_new_resolver",
    others=tuple(f"omegaconf.OmegaConf.{verb}_resolver" for verb in ("register", "legacy_register", "clear")),
    tiers=(NATIVE,),
)
SETTINGS: Final = (
    LibrarySetting("The recursion limit", "sys.setrecursionlimit", "getrecursionlimit"),
    LibrarySetting(
        "The limit of an integer's digits", "sys.set_int_max_str_digits", "get_int_max_str_digits"
    ),
    LibrarySetting("The first weekday of `calendar`", "calendar.setfirstweekday", "firstweekday", 0),
    LibrarySetting("The field size of `csv`", "csv.field_size_limit", "field_size_limit", FIELD_SIZE),
    DECIMAL,
    LibrarySetting(
        "NumPy's floating-point checks", "numpy.seterr", "geterr", FLOATING_POINT_CHECKS, ("numpy.errstate",)
    ),
    LibrarySetting(
        "NumPy's print options",
        "numpy.set_printoptions",
        "get_printoptions",
        PRINT_OPTIONS,
        ("numpy.printoptions",),
    ),
    PANDAS,
    LibrarySetting(
        "scikit-learn's configuration",
        "sklearn.set_config",
        "get_config",
        sklearn_defaults,
        ("sklearn.config_context",),
    ),
    LibrarySetting(
        "mpmath's precision",
        "mpmath.mp.prec",
        others=tuple(
            f"{owner}.{name}"
            for owner in ("mpmath", "mpmath.mp")
            for name in ("workdps", "workprec", "extradps", "extraprec")
        ),
        attributes=_mpmath_attributes,
    ),
    LibrarySetting(
        "PyTorch's default type",
        "torch.set_default_dtype",
        "get_default_dtype",
        "torch.float32",
        tiers=(NATIVE,),
    ),
    LibrarySetting(
        "PyTorch's precision of matrix products",
        "torch.set_float32_matmul_precision",
        "get_float32_matmul_precision",
        "highest",
        tiers=(NATIVE,),
    ),
    LibrarySetting(
        "PyTorch's modes for gradients, inference and autocasting",
        "torch.set_grad_enabled",
        others=(
            *("torch.no_grad", "torch.enable_grad", "torch.inference_mode", "torch.autocast"),
            *("torch.autograd.grad_mode", "torch.autograd.no_grad", "torch.autograd.set_grad_enabled"),
            *("torch.amp.autocast", "torch.amp.autocast_mode", "torch.cpu.amp.autocast"),
            "torch.cuda.amp.autocast",
        ),
        tiers=(NATIVE,),
    ),
    RESOLVERS,
)
GETTERS: Final = {one.setter: one.getter for one in SETTINGS if one.getter}
"""The jail gets these rows with a call's settings."""
_WITH_SETTINGS: Final = frozenset(one.library for one in SETTINGS)
_BY_NAME: Final = {name: one for one in SETTINGS for name in (one.setter, *one.others)}

SEEDS: Final = frozenset(
    {"random.seed", "numpy.random.seed", "torch.manual_seed", "torch.random.manual_seed"}
    | {"torch.cuda.manual_seed", "torch.cuda.manual_seed_all"}
)
"""They seed the generators that each call starts anew."""
CLASS_MAKERS: Final = frozenset({"deap.creator.create"})
"""They put a new class into their own module. A call gets each of these classes that it names."""
_WITH_MADE_CLASSES: Final = frozenset(name.rpartition(".")[0] for name in CLASS_MAKERS)
VARIABLE_WRITERS: Final = frozenset({"os.environ", "os.putenv", "dotenv.load_dotenv"})
"""They set environment variables, of which `noria.functions.capture.analysis.variables` warns."""

PROCESS_LEVEL_NAMES: Final = frozenset(
    {"os", "sys", "logging", "warnings", "atexit", "signal", "gc", "faulthandler", "multiprocessing"}
    | {"threading", "asyncio", "socket", "tempfile", "matplotlib.use", "dask", "distributed", "joblib"}
    | {"tqdm", "IPython", "dotenv", "loguru"}
)
"""Libraries whose setters affect the process and not its results, or that the executors deal with themselves.
"""
_STANDARD_WITH_TABLES: Final = frozenset({"copyreg", "gettext", "locale", "mimetypes", "zoneinfo"})
WITHOUT_STATE: Final = frozenset(
    (sys.stdlib_module_names - _STANDARD_WITH_TABLES)
    | {"numpy", "scipy", "pandas", "sklearn", "statsmodels", "sympy", "networkx", "skimage", "PIL", "cv2"}
    | {"matplotlib.pyplot", "seaborn", "corner", "imageio", "h5py", "xarray", "cloudpickle", "dill"}
    | {"yaml.dump", "yaml.safe_dump", "rich", "pytest", "hypothesis"}
    | {"mpmath.nprint", "mpmath.plot", "numba.jit", "numba.njit"}
    | {"torch.save", "torch.nn.init", "torch.nn.utils", "torch.testing"}
    | {"torch.nn.functional", "torch.onnx.export", "matplotlib.pylab", "pylab", "neat.export"}
    | {"lmfit.model.save_model", "lmfit.model.save_modelresult"}
    | {"huggingface_hub.snapshot_download", "huggingface_hub.hf_hub_download"}
    | {"torch.cuda.empty_cache", "torch.cuda.synchronize"}
    | {"deap.algorithms", "deap.tools", "cma.fmin", "cma.fmin2", "cma.plot", "cma.disp"}
    | {"lmfit.report_fit", "lmfit.report_ci", "lmfit.printfuncs", "dynesty.plotting", "pymoo.optimize"}
)
"""Names that compute, draw or write files. Only assignments to them, and calls spelled like setters, count.
"""
WITH_STATE: Final = frozenset(
    {"matplotlib.pyplot.xkcd", "matplotlib.pylab.xkcd", "pylab.xkcd", "sympy.evaluate"}
)
"""The exceptions from `WITHOUT_STATE`."""


@lru_cache(maxsize=1 << 12)
def setting_named(name: str) -> LibrarySetting | None:
    """Return the setting that a full name changes."""
    return next((_BY_NAME[one] for one in _prefixes(name) if one in _BY_NAME), None)


def is_process_level(name: str) -> bool:
    """Whether `PROCESS_LEVEL_NAMES` covers a full name."""
    return not PROCESS_LEVEL_NAMES.isdisjoint(_prefixes(name))


@lru_cache(maxsize=1 << 12)
def is_without_state(name: str) -> bool:
    """Whether a call of a full name leaves its library as it is, unless it is spelled like a setter."""
    if is_process_level(name) or name in CLASS_MAKERS:
        return True
    return name not in WITH_STATE and not WITHOUT_STATE.isdisjoint(_prefixes(name))


def is_made_class(value: object) -> bool:
    """Whether one of the `CLASS_MAKERS` has made a value. Its pickle makes the class again."""
    return type(value) in copyreg.dispatch_table and getattr(value, "__module__", "") in _WITH_MADE_CLASSES


def _prefixes(name: str) -> Iterator[str]:
    while name:
        yield name
        name = name.rpartition(".")[0]
