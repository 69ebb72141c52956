"""Give a call what the user's version of a library gives, or report where the sandbox's value can differ.

`versions.CHANGED` names the corrections that each release needs. Units carry this module in compiled form.
After a change, run ``python -m noria.functions.preludes.patch_code``.
"""

import sys
from functools import partial, wraps
from types import FunctionType
from typing import Any

INVERTED_TRIALS_MAX = 60
"""NumPy 2.5 has changed only the method for binomial means above 30, which need more trials than these."""
LAST_LISTED_YEAR = 2037
"""Zone files give later summer times as a rule, which dateutil 2 does not read."""
SUM_TOLERANCE = 2e-15
"""Beyond it, SciPy 1.17 adjusts the last of the probabilities, and 1.18 gives NaN."""
DATE_MAKERS = "array asarray asanyarray arange full busday_count busday_offset is_busday"

modules: Any = sys.modules
np: Any = modules.get("numpy")
patches: Any = modules.get("noria_patches")
corrected: set[str] = set()


def correct(names: list[str]) -> None:
    """Install these corrections until the unit ends."""
    for name in names:
        if name in corrected:
            continue
        corrected.add(name)
        if name == "today":
            vars(np).update({one: _with_real_dates(vars(np)[one]) for one in DATE_MAKERS.split()})
            continue
        correction, *places = CORRECTIONS[name]
        for place in places:
            module, _, path = place.partition(":")
            owner, _, attribute = path.rpartition(".")
            __import__(module)
            _divert(getattr(modules[module], owner, modules[module]), attribute, correction)


def _divert(owner: Any, name: str, correction: Any) -> None:
    """Let a function call `correction` with its former self, also under the names that the call has bound."""
    function = getattr(owner, name)
    function = getattr(function, "_implementation", function)
    if type(function) is not FunctionType:
        patches.memory.set_attribute(
            owner, name, lambda *given, **named: correction(function, *given, **named)
        )
        return

    def stand_in(*given: Any, _noria_call: Any = None, **named: Any) -> Any:
        return _noria_call(*given, **named)

    code = function.__code__
    plain = FunctionType(code, function.__globals__, name, function.__defaults__, function.__closure__)
    plain.__kwdefaults__ = function.__kwdefaults__
    function.__code__ = stand_in.__code__.replace(co_freevars=code.co_freevars)
    function.__defaults__, function.__kwdefaults__ = None, {"_noria_call": partial(correction, plain)}


def _is_called_by(package: str) -> bool:
    """Return whether a corrected function serves its own package, which expects the sandbox's result."""
    # The frames between are the correction and its stand-in.
    return str(sys._getframe(3).f_globals.get("__name__")).startswith(package)


def _report(name: str) -> None:
    """Add a finding to the call's notices. `noria.functions.results.notices` words it."""
    patches.notices.warn(f"gap: version | {name}")


def _real_eigenvalues(plain: Any, a: Any) -> Any:
    found = plain(a)
    values = found[0] if isinstance(found, tuple) else found
    if _is_called_by("numpy.") or np.iscomplexobj(a) or values.imag.any():
        return found
    return found.real.copy() if found is values else found._make(part.real.copy() for part in found)


def _binomial(plain: Any, generator: Any, n: Any, p: Any, size: Any = None) -> Any:
    """Draw with `RandomState`, which has kept the former method. It would use up a number for a zero."""
    draw = np.random.RandomState(generator.bit_generator).binomial
    if size is None and np.ndim(n) == np.ndim(p) == 0:
        return draw(n, p) if n > INVERTED_TRIALS_MAX and p else plain(generator, n, p)
    if np.all(np.less_equal(n, INVERTED_TRIALS_MAX)):
        return plain(generator, n, p, size)
    shape = np.broadcast(n, p).shape if size is None else size
    n, p = np.broadcast_to(n, shape), np.broadcast_to(p, shape)
    is_drawn = (n != 0) & (p != 0)
    found = np.zeros(shape, np.int64)
    found[is_drawn] = draw(n[is_drawn], p[is_drawn])
    return found[()]


def _multinomial(plain: Any, generator: Any, n: Any, pvals: Any, size: Any = None) -> Any:
    if np.any(np.greater(n, INVERTED_TRIALS_MAX)):
        if np.ndim(n) == 0 and np.ndim(pvals) == 1:
            # The last count is the remainder, whatever its probability.
            is_drawn = np.append(np.asarray(pvals)[:-1] != 0, True)
            draw = np.random.RandomState(generator.bit_generator).multinomial
            return draw(n, np.asarray(pvals)[is_drawn], size)[..., is_drawn.cumsum() - 1] * is_drawn
        _report("multinomial")
    return plain(generator, n, pvals, size)


def _moment(plain: Any, table: Any, *given: Any, **named: Any) -> Any:
    """For constant values, pandas 3.1 gives NaN in place of 0, or of -3 in a window."""
    found = plain(table, *given, **named)
    if found is modules["pandas"].NA:
        return found
    is_round = (found == 0) | (found == -3)
    if vars(table).get("as_index") is False:
        is_round[is_round.columns.intersection(table._grouper.names)] = False
    if np.any(is_round) and np.any(is_round & (table.min(**named) == table.max(**named))):
        _report(plain.__name__)
    return found


def _group_position(plain: Any, groups: Any, how: str, *given: Any, **named: Any) -> Any:
    found = plain(groups, how, *given, **named)
    if not named.get("skipna", True) and np.any(found.isna()):
        _report(how)
    return found


def _frequency(plain: Any, index: Any) -> Any:
    found = plain(index)
    if "QS-" in str(found):
        _report("infer_freq")
    return found


def _periods(plain: Any, dates: Any, freq: Any = None) -> Any:
    """Since pandas 3.1, quarters and years keep their first month."""
    own = "" if freq else str(dates.freqstr or dates.inferred_freq)
    usual = ("JAN",) if dates.freqstr or "YS-" in own else ("OCT",)
    if ("QS-" in own or "YS-" in own) and not own.endswith(usual):
        _report("to_period")
    return plain(dates, freq)


def _ranks(plain: Any, a: Any, method: str = "average", **named: Any) -> Any:
    found = plain(a, method, **named)
    if _is_called_by("scipy."):
        return found
    return found.astype(np.float64 if method == "average" or np.isnan(found).any() else np.int64)


def _probabilities(plain: Any, distribution: Any, n: Any, p: Any) -> Any:
    if np.any(abs(1 - np.sum(p, -1)) > SUM_TOLERANCE):
        _report("multinomial")
    return plain(distribution, n, p)


def _sparse_counts(plain: Any, *given: Any, **named: Any) -> Any:
    if named.get("sparse"):
        _report("crosstab")
    return plain(*given, **named)


def _transition(plain: Any, zone: Any, moment: Any, in_utc: bool = False) -> Any:
    found = plain(zone, moment, in_utc)
    if (
        moment.year > LAST_LISTED_YEAR
        and found
        and zone._trans_list[found] > (LAST_LISTED_YEAR - 1970) * 365 * 86_400
    ):
        _report("gettz")
    return found


def _with_real_dates(plain: Any) -> Any:
    """NumPy takes "today" and "now" from the C library. `clock_guest` corrects only `datetime64`."""

    def dated(value: Any) -> Any:
        if type(value) in (list, tuple):
            return type(value)(map(dated, value))
        return np.datetime64(value) if type(value) is str and value.lower() in ("today", "now") else value

    @wraps(plain)
    def function(*given: Any, **named: Any) -> Any:
        found = plain(*given, **named)
        if "busday" in plain.__name__ or found.dtype.kind == "M":
            return plain(*dated(given), **{name: dated(value) for name, value in named.items()})
        return found

    return function


MOMENTS = (
    "pandas.core.generic:NDFrame",
    "pandas.core.groupby.generic:SeriesGroupBy",
    "pandas.core.groupby.generic:DataFrameGroupBy",
    "pandas.core.window.rolling:RollingAndExpandingMixin",
)
CORRECTIONS: dict[str, Any] = {
    "numpy eig": (_real_eigenvalues, "numpy.linalg:eig", "numpy.linalg:eigvals"),
    "numpy binom": (_binomial, "numpy.random:Generator.binomial"),
    "numpy multinomial": (_multinomial, "numpy.random:Generator.multinomial"),
    "pandas skew": (_moment, *(f"{kind}.skew" for kind in MOMENTS)),
    "pandas kurt": (_moment, *(f"{kind}.kurt" for kind in MOMENTS)),
    "pandas skipna": (_group_position, "pandas.core.groupby.groupby:GroupBy._idxmax_idxmin"),
    "pandas infer_freq": (_frequency, "pandas.tseries.frequencies:infer_freq"),
    "pandas to_period": (_periods, "pandas.core.arrays.datetimes:DatetimeArray.to_period"),
    "scipy rankdata": (_ranks, "scipy.stats:rankdata"),
    "scipy multinomial": (_probabilities, "scipy.stats._multivariate:multinomial_gen._process_parameters"),
    "scipy crosstab": (_sparse_counts, "scipy.stats.contingency:crosstab"),
    "python-dateutil gettz": (_transition, "dateutil.tz.tz:tzfile._find_last_transition"),
}
