"""Small computations."""

from pathlib import Path

from noria.oracle.computations.authoring import function_source, module_source
from noria.oracle.sources.document import SourceDocument

PRICE = "def price(mm: int, crop: str) -> int:\n    return {'wheat': 60}[crop] - mm\n"
FIT = """
import numpy as np
from sklearn.linear_model import LinearRegression

def slope(ys: list[int]) -> int:
    fit = LinearRegression().fit(np.arange(len(ys)).reshape(-1, 1), ys)
    return np.rint(1000 * fit.coef_[0]).astype(np.int64)
"""


def function(folder: Path, code: str, name: str = "f", **settings) -> SourceDocument:
    (folder / "code.py").write_text(code)
    return function_source(folder / "code.py", name, settings)


def module(folder: Path, code: bytes, **settings) -> SourceDocument:
    (folder / "code.wasm").write_bytes(code)
    return module_source(folder / "code.wasm", settings)
