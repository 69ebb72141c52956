"""Give a script's arrays and tables a form in JSON. Unit ids on python-science depend on this file's text."""

import dataclasses
import importlib
import sys
from typing import Any

SIMPLE = (str, int, float, bool, type(None))


def entry(script: str, function: str) -> Any:
    """Return a function that imports the script, calls `function` and converts the result."""
    # Tracebacks omit the frames of the harness's package.
    for names in (globals(), vars(sys.modules["noria_script"])):
        names["__package__"] = sys.modules["noria_guest.harness"].__package__
    # The runtime may have imported a module with the script's name.
    sys.modules.pop(script, None)
    called = getattr(__import__(script), function)
    return lambda *positional, **named: plain(called(*positional, **named))


def plain(value: Any, is_cell: bool = False) -> Any:
    """Convert arrays to lists, series to dictionaries, and tables to a dictionary for each row."""
    if type(value) in SIMPLE:
        return None if is_cell and value != value else value
    if isinstance(value, dict):
        return {key(name): plain(item, is_cell) for name, item in value.items()}
    if isinstance(value, set | frozenset):
        return plain(sorted(value), is_cell)
    if isinstance(value, list | tuple):
        return [plain(item, is_cell) for item in value]
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: plain(getattr(value, field.name)) for field in dataclasses.fields(value)}
    np = sys.modules["numpy"]
    if isinstance(value, np.ndarray | np.generic) and value.dtype.char not in "gG":
        if value.dtype.names:
            return {name: plain(value[name]) for name in value.dtype.names}
        # `tolist` would turn nanosecond times into bare integers.
        cells = np.where(np.isnat(value), None, value.astype(str)) if value.dtype.kind in "mM" else value
        return plain(cells.tolist(), True)
    return labelled(value)


def labelled(value: Any) -> Any:
    """Convert an object of pandas, and leave any other as it is."""
    pd = importlib.import_module("pandas")
    if isinstance(value, pd.DataFrame):
        if any(value.index.names) or not value.index.equals(pd.RangeIndex(len(value))):
            value = value.reset_index()
        return [keyed(value.columns, row) for row in value.itertuples(index=False, name=None)]
    if isinstance(value, pd.Series):
        return keyed(value.index, value)
    if isinstance(value, pd.Index | pd.api.extensions.ExtensionArray):
        return plain(value.tolist(), True)
    if isinstance(value, pd.Timedelta | pd.Period | pd.Interval):
        return str(value)
    return None if value is pd.NA or value is pd.NaT else value


def keyed(labels: Any, cells: Any) -> Any:
    """Return cells by label, without losing any."""
    found = plain(dict(zip(labels, cells, strict=True)), True)
    if len(found) != len(labels):
        raise ValueError("JSON has no form for repeated labels: rename them, or use reset_index()")
    return found


def key(label: Any) -> Any:
    """Convert a label to a key that JSON accepts."""
    name = plain(label)
    return name if isinstance(name, SIMPLE) else str(name)
