"""Scientific values that can be sent in both directions, and their exact comparison."""

import datetime
import decimal

import numpy as np
import pandas as pd
from PIL import Image
from scipy import sparse


def arrays():
    grid = np.arange(24).reshape(2, 3, 4)
    kinds = ("?", "i1", "u2", "i4", "i8", "u8", "f2", "f4", "f8", "c8", "c16", "M8[D]", "m8[5ms]", "S3", "U3")
    fields = np.array([(1, [2.0, 3.0], "a")], [("n", "i2"), ("xy", "f8", 2), ("s", "U2")])
    return {
        **{kind: grid.astype(kind) for kind in kinds},
        **{f"scalar {kind}": grid.astype(kind)[0, 0, 1] for kind in kinds},
        "Fortran": np.asfortranarray(grid),
        "strided": grid[::-1, ::2],
        "empty": np.empty((0, 3)),
        "no dimensions": np.array(2.5),
        "one truth value": np.array(True),
        "special": np.array([np.nan, -0.0, np.inf]),
        "empty text": np.str_(""),
        "labels": np.array(["cat", None, "dog"], object),
        "strings": np.array(["a", "bc"], "T"),
        "fields": fields,
        "row": fields[0],
        "recarray": fields.view(np.recarray),
        "masked": np.ma.masked_less(grid.astype("i1"), 5),
        "masked with fill": np.ma.array([1.0, 2.0], mask=[0, 1], fill_value=-1),
        "masked objects": np.ma.array([{"a": 1}, None], mask=[0, 1]),
        "poly1d": np.poly1d([1, 2]),
        "polynomial": np.polynomial.Chebyshev([1, 2], [0, 5]),
        "dtype": np.dtype("f4"),
        "keys": {np.int64(1): {np.float64(2), (np.int8(1), "a")}},
    }


def tables():
    times = pd.date_range("2024-10-27", periods=4, freq="h", tz="Europe/Berlin")
    frame = pd.DataFrame(
        {
            "city": ["Köln", None, "", "Köln"],
            "x": [1.5, np.nan, 3.0, 4.0],
            "n": [1, 2, 1 << 40, 2],
            "maybe": pd.array([1, None, 3, 4], "Int16"),
            "ratio": pd.array([0.5, None, 3, 4], "Float64"),
            "flag": pd.array([True, None, False, True], "boolean"),
            "text": pd.array(["a\0", None, "c", "d"], "string"),
            "size": pd.Categorical(["S", "L", None, "S"], ["S", "M", "L"], ordered=True),
            "when": times,
            "day": pd.to_datetime(["2024-01-01", None, "2024-01-03", "2024-02-01"]),
            "wait": times - times[0],
            "month": pd.period_range("2024-01", periods=4, freq="M"),
            "bin": pd.cut([1, 5, 9, np.nan], [0, 4, 10]),
            "any": [decimal.Decimal("1.5"), [1], datetime.date(2024, 1, 1), pd.NA],
            "words": pd.Series(["a", "b", "c", "d"], dtype=object),
            "rare": pd.arrays.SparseArray([0, 0, 1, 0]),
        }
    )
    frame.attrs["unit"] = "kg"
    days = pd.Series(np.arange(9.0), pd.date_range("2024-01-25", periods=9, freq="B"), name=("a", 1))
    return {
        "frame": frame,
        "no rows": frame.iloc[:0],
        "no columns": frame[[]],
        "nothing": pd.DataFrame(),
        "table row": frame.iloc[1],
        "dtypes": frame.dtypes,
        "repeated names": frame[["x", "n", "x"]].set_axis([7, 7, 8, 8]),
        "matrix": pd.DataFrame(np.eye(3)),
        "describe": frame[["city", "x", "when", "size"]].describe(include="all"),
        "groupby": frame.groupby(["city", "size"], dropna=False).agg({"x": ["mean", "count"], "n": "sum"}),
        "pivot": frame.pivot_table("x", "city", "n"),
        "counts": frame["bin"].value_counts(),
        "levels": frame.set_index(["when", "month", "city"])["x"],
        "business days": days,
        "resampled": days.resample("ME").sum(),
        "weeks": days.resample("W").sum(),
        "times": times,
        "UTC": times.tz_convert("UTC"),
        "unique": frame["city"].unique(),
        "unique days": frame["day"].unique(),
        "scalars": [times[3], pd.Timedelta(1), pd.Period("2024Q1"), pd.Interval(0, 1), pd.NaT, pd.NA],
    }


def others():
    dense = np.array([[0, 1.5, 0, 0], [2, 0, 0, 3]])
    image = Image.frombytes("RGB", (3, 2), bytes(range(0, 180, 10)))
    formats = ("csr", "csc", "coo", "bsr", "dia", "dok", "lil")
    return {
        **{name: sparse.csr_array(dense).asformat(name) for name in formats},
        "sparse matrix": sparse.csr_matrix(dense),
        "sparse vector": sparse.coo_array(dense[1]),
        "sparse zeros": sparse.csc_array((3, 2)),
        **{f"image {mode}": image.convert(mode) for mode in ("1", "L", "P", "RGB", "RGBA", "I", "F")},
    }


def assert_same(found, expected):
    assert type(found) is type(expected)
    if isinstance(expected, pd.DataFrame):
        pd.testing.assert_frame_equal(found, expected, check_exact=True)
        assert found.attrs == expected.attrs
    elif isinstance(expected, pd.Series):
        pd.testing.assert_series_equal(found, expected, check_exact=True)
    elif sparse.issparse(expected):
        assert_same(found.toarray(), expected.toarray())
    elif isinstance(expected, Image.Image | dict):
        assert found == expected
    else:
        assert repr(found) == repr(expected)
        if type(expected) is np.ndarray and not expected.dtype.hasobject:
            assert (found.dtype, found.tobytes()) == (expected.dtype, expected.tobytes())
            assert (found.flags.fnc, found.flags.writeable) == (expected.flags.fnc, True)
