"""A selection from the libraries' own tests, taken from their wheels for the runtime's versions."""

import importlib.metadata
import io
import subprocess
import zipfile

from noria.work.runtimes import SCIENCE, pinned
from noria.work.runtimes.download import pip_command
from tests.science.suite_runner import run_modules
from tests.science.units import run

CASES = 2
"""The most cases of a parametrised test that run."""
WHEELS = {
    "numpy": ("numpy", "29b86ff8a6cc556b47ec6b64b194815cc80e6bf5eedcc6cddfd65318cb0b4eee"),
    "scipy": ("scipy", "fdaf5ea890a6183d0565f51a61799d67081bd5b1cf03c5f4b3fd3732108625c9"),
    "pandas": ("pandas", "1e92d9fa834c7d877130027cddc0cad8dcff97c1f6cca26bd6310f847228b658"),
    "sklearn": ("scikit-learn", "55e79d6e9b0923f1a978179822bd43d7f5543f45e970a00fe861f43486380aba"),
}
PLATFORM = ("--python-version", "3.13", "--platform", "manylinux_2_28_x86_64")
"""Selects the wheels with these hashes on any machine. Only their Python files are used."""
SELECTION = {
    "numpy._core.tests": "indexing item_selection nep50_promotions numeric",
    "numpy.lib.tests": "arraysetops function_base histograms index_tricks",
    "numpy.linalg.tests": "linalg",
    "numpy.random.tests": "generator_mt19937 randomstate",
    "scipy.cluster.hierarchy.tests": "hierarchy",
    "scipy.linalg.tests": "decomp_lu special_matrices",
    "scipy.ndimage.tests": "measurements",
    "scipy.signal.tests": "max_len_seq peak_finding",
    "scipy.sparse.csgraph.tests": "flow matching reordering",
    "scipy.sparse.tests": "construct csr sputils",
    "scipy.spatial.tests": "spherical_voronoi",
    "scipy.stats.tests": "binned_statistic contingency rank",
    "pandas.tests": "algos",
    "pandas.tests.frame.indexing": "setitem",
    "pandas.tests.groupby": "categorical counting cumulative reductions",
    "pandas.tests.indexes.multi": "indexing join setops",
    "pandas.tests.indexing": "iloc",
    "pandas.tests.reductions": "reductions",
    "pandas.tests.resample": "resampler_grouper",
    "pandas.tests.reshape": "crosstab",
    "pandas.tests.reshape.merge": "join multi",
    "sklearn.cluster.tests": "dbscan hdbscan",
    "sklearn.metrics.cluster.tests": "supervised",
    "sklearn.metrics.tests": "classification",
    "sklearn.preprocessing.tests": "encoders label",
    "sklearn.utils.tests": "fast_dict random sparsefuncs",
}
"""The test modules of each package, without their prefix."""


def modules_of(library):
    packages = [package for package in SELECTION if package.startswith(library)]
    return [f"{package}.test_{name}" for package in packages for name in SELECTION[package].split()]


def download_tests(library, folder):
    """Return a ZIP archive with a library's tests and this environment's pytest."""
    distribution, digest = WHEELS[library]
    requirement = folder / "requirement.txt"
    requirement.write_text(f"{distribution}=={pinned(SCIENCE).packages[library]} --hash=sha256:{digest}\n")
    options = ["--quiet", "--no-deps", "--only-binary", ":all:", "--require-hashes", *PLATFORM]
    subprocess.run([*pip_command(), "download", *options, "-d", folder, "-r", requirement], check=True)
    (path,) = folder.glob("*.whl")
    packed = io.BytesIO()
    with zipfile.ZipFile(path) as wheel, zipfile.ZipFile(packed, "w") as archive:
        for name in wheel.namelist():
            if name.endswith("/conftest.py") or ("/tests/" in name and name.endswith(".py")):
                archive.writestr(zipfile.ZipInfo(name), wheel.read(name))
        for tool in ("pytest", "pluggy", "iniconfig", "pygments"):
            for file in importlib.metadata.files(tool):
                if file.suffix == ".py":
                    archive.writestr(zipfile.ZipInfo(str(file)), file.read_binary())
    return packed.getvalue()


def run_suite(program, library, archive):
    """Map the id of each test that was not skipped to "passed" or to its failure."""
    return run(program, run_modules, archive, modules_of(library), CASES, allow=["SandboxWarning"])
