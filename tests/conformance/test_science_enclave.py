"""python-science as the second program of an enclave. The first start compiles it for several minutes."""

from contextlib import closing
from dataclasses import replace

import pytest

from noria.functions.captured import capture
from noria.functions.preludes.file_setup import with_file_setup
from noria.functions.results.decode import decode_result
from noria.work.files.output import split_output
from noria.work.folders import compiled_folder
from noria.work.workers import ProgramSource, WorkerPool
from tests.client.runtime import python_runtime
from tests.work.enclave.host import FUEL, Host, sealed_with
from tests.work.files.folders import source_of

pytestmark = [pytest.mark.conformance, pytest.mark.timeout(3600)]


def slope():
    import pandas as pd
    from sklearn.linear_model import LinearRegression

    table = pd.read_csv("table.csv")
    return float(LinearRegression().fit(table[["x"]], table["y"]).coef_[0])


def test_a_regression_on_a_sealed_table_equals_a_local_run(science, tmp_path):
    first, second = (ProgramSource(each.program_id, each.path) for each in (python_runtime(), science))
    table = b"x,y\n" + b"".join(b"%d,%d\n" % (x, 3 * x + 1) for x in range(5000))
    source = source_of(tmp_path, {"table.csv": table})
    with closing(Host(tmp_path, first, compiled_folder(), units=1, more=[second])) as host:
        host.program = second
        key = host.hire()
        unit = sealed_with(key, source, with_file_setup(capture(slope).call().archive))
        done = host.run(unit)
    stdout, _ = split_output(key.unseal_output(host.unit_id(unit), done.output))
    assert decode_result(stdout) == pytest.approx(3)
    with WorkerPool(1, cache=compiled_folder()) as pool:
        again = pool.submit(second, unit, FUEL, job_key=key).result()
    assert again == replace(done, seconds=again.seconds, signature=b"")
