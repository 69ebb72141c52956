"""A Python that needs ``LD_LIBRARY_PATH`` gets its libraries in the jail, and nothing beside them."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from noria.jail.mounts.libraries import needed_libraries

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not shutil.which("cc"), reason="needs a C compiler")]


def compile_(target, source, *options):
    target.parent.mkdir(parents=True, exist_ok=True)
    subprocess.run(["cc", "-o", target, "-x", "c", "-", *options], input=source.encode(), check=True)


def test_a_jail_gets_the_libraries_of_its_python_and_no_neighbour(new_bench, tmp_path, monkeypatch):
    site, python = tmp_path / "site", Path(sys._base_executable).resolve()
    # The interpreter finds a copy of one of its own libraries first.
    trace = subprocess.run([python], env={"LD_TRACE_LOADED_OBJECTS": "1"}, capture_output=True, text=True)
    [library] = [line.split()[2] for line in trace.stdout.splitlines() if "libm.so" in line]
    site.mkdir()
    shutil.copy(library, site)
    (site / "licence.key").write_text("secret")
    monkeypatch.setenv("LD_LIBRARY_PATH", f"{site}::relative")
    source = f"""
        import os
        is_loaded = "/.libraries/0/libm.so" in open("/proc/self/maps").read()
        result = is_loaded, os.path.exists("{site}"), "licence.key" in os.listdir("/.libraries/0")
    """
    bench = new_bench()
    assert bench.value(source) == (True, False, False)
    assert bench.value(source, env=(("LD_LIBRARY_PATH", "/job"),)) == (True, False, False)


def test_the_libraries_of_extensions_and_of_libraries_are_found(tmp_path, monkeypatch):
    site, deep, module = tmp_path / "a site", tmp_path / "deep", tmp_path / "lib dynload" / "_ssl.so"
    shared = "-shared", "-fPIC"
    compile_(deep / "libdeep.so", "int deep;", *shared)
    links = f"-L{deep}", "-ldeep", f"-Wl,-rpath,{deep}"
    compile_(site / "libsite.so", "extern int deep; int site() { return deep; }", *shared, *links)
    compile_(module, "int site(); int f() { return site(); }", *shared, f"-L{site}", "-lsite")
    shutil.copy(deep / "libdeep.so", site / "libunused.so")
    arguments = Path(sys._base_executable), [module], [Path(x) for x in ("/usr", "/lib", sys.base_prefix)]
    monkeypatch.setenv("LD_LIBRARY_PATH", str(site))
    assert needed_libraries(*arguments) == {
        "libdeep.so": deep / "libdeep.so",
        "libsite.so": site / "libsite.so",
    }
    monkeypatch.delenv("LD_LIBRARY_PATH")
    assert needed_libraries(*arguments) == {}
