"""Groups of computations whose output and fuel must be the same on every machine and engine.

After a change of the runtime, record them again with ``python -m tests.science.computations``.
"""

import hashlib
import json
from pathlib import Path

import pytest

from noria.functions.captured import SCIENCE as SCIENCE_MODULES
from noria.functions.captured import capture
from noria.functions.results.decode import decode_result
from noria.functions.results.notices import SandboxWarning
from noria.primitives.differences import Allowed
from noria.work.runtimes import SCIENCE, installed
from tests.science.units import FUEL_LIMIT, load

RECORD = Path(__file__).with_suffix(".json")
SETUP = """
import numpy as np
import pandas as pd
from PIL import Image, ImageFilter
from scipy import integrate, linalg, optimize, sparse, special, stats
from sklearn import cluster, ensemble, svm

random = np.random.default_rng(7)
a = random.normal(size=(67, 67))
b = random.normal(size=(67, 301))
labels = a[:, 0] + a[:, 1] > 0
odd = a.copy()
odd[:3, 0] = np.inf, -0.0, np.array(0xFFF8_0000_0000_1234, np.uint64).view(float)
"""
GROUPS = {
    "products": "a @ b, b @ b.T, a[:3] @ b[:, :5], a @ a[0], (a + 1j) @ a",
    "products in single precision": "a.astype('f') @ b.astype('f'), b.astype('f') @ b.T.astype('f')",
    "denormals, overflow and NaN": "a * 1e-160 @ (b * 1e-160), a * 1e154 @ (b * 1e154), odd @ b, a**0.5",
    "equations": "np.linalg.solve(a, b), np.linalg.inv(a), linalg.cholesky(b @ b.T), linalg.expm(a / 9)",
    "singular values": "*np.linalg.svd(a), *np.linalg.qr(b)",
    "eigenvalues": "*np.linalg.eig(a), *np.linalg.eigh(a + a.T)",
    "Fourier transforms": "np.fft.fft2(a), np.fft.irfft(b)",
    "elementary functions": "np.exp(a), np.log(a), np.sin(a * 1e9), np.tanh(a), odd.astype(int)",
    "special functions": "special.gamma(a), special.erf(a), special.jv(2.5, a[0]), stats.t.cdf(a[0], 3)",
    "random numbers": "random.gamma(2, size=99), random.permutation(99), np.random.rand(9)",
    "sorting": "np.sort(odd, 0), np.argsort(b.round()), np.unique(b.round(1))",
    "minimising": "optimize.minimize(optimize.rosen, a[0, :2]).x, integrate.quad(np.cos, 0, 9)",
    "sparse matrices": "sparse.linalg.spsolve(sparse.csc_array(a), a[0]), sparse.csr_array(a) @ b",
    "forests": "ensemble.RandomForestRegressor(3, random_state=0).fit(a, a[0]).predict(a),",
    "support vectors": "svm.SVC().fit(a, labels).decision_function(a),",
    "clusters": "cluster.KMeans(3, random_state=0).fit_transform(b),",
    "tables": "pd.DataFrame(a).groupby(labels).std(), pd.Series(b[0]).rolling(9).mean()",
    "pictures": "Image.fromarray(a > 0).convert('L').resize((99, 99)).filter(ImageFilter.GaussianBlur()),",
}


def call_of(group):
    """Return the call that computes a group."""
    # Text, unlike a captured function, gives the same input on every version of Python.
    results = f"[np.asarray(result).tobytes() for result in ({GROUPS[group]})]"
    return capture(eval).call((f"exec({SETUP!r}) or {results}", {}))


def measurement(output, fuel):
    return {"output": hashlib.sha256(output).hexdigest(), "fuel": fuel}


def measure(program, group):
    """Return the hash of a group's output and its fuel."""
    call = call_of(group)
    outcome = program.run(call.archive, FUEL_LIMIT)
    assert outcome.status == 0, outcome.log.decode()
    assert all(decode_result(outcome.output, call.classes))
    return measurement(outcome.output, outcome.fuel)


def patched_computation():
    import numpy as np
    import pandas as pd
    from scipy import sparse, special

    ranks = np.random.rand(70_000).argsort()
    grid, keys = ranks[:4].reshape(2, 2), pd.DataFrame({"k": np.sort(ranks[:9]) * 30_000})
    return (
        (ranks**2).sum(),
        ranks @ ranks,
        (sparse.csr_array(grid) @ grid * 70_000).tolist(),
        pd.merge_asof(keys, keys, on="k", tolerance=2**32),
        np.array(np.float32(ranks[:9]), np.intp).view(np.uint8),
        special.eval_laguerre(200, 30.0),
        np.random.geometric(1e-10),
    )


def measure_patched(program):
    """Measure a unit that loads most patches and has notices. It has no record, as the patches may change."""
    outcome = program.run(capture(patched_computation, SCIENCE_MODULES).call().archive, FUEL_LIMIT)
    values = decode_result(outcome.output, allowed=Allowed.of("SandboxWarning"))
    assert values[0] == sum(rank**2 for rank in range(70_000))
    with pytest.raises(SandboxWarning):
        decode_result(outcome.output)
    return measurement(outcome.output, outcome.fuel)


def recorded(program_id):
    """Return the recorded measurements by group."""
    record = json.loads(RECORD.read_text())
    assert record["program"] == program_id.hex(), f"the runtime has changed; run: python -m {__name__}"
    return record["groups"]


if __name__ == "__main__":
    science = load(installed(SCIENCE))
    groups = {group: measure(science, group) for group in GROUPS}
    RECORD.write_text(json.dumps({"program": science.id.hex(), "groups": groups}, indent=2) + "\n")
