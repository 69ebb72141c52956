"""What a jail gets beside its call: environment variables, and the settings of installed programs."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from noria.jail.mounts import view
from noria.jail.protocol.calls import JAILS_VARIABLES, Call, InvalidCall, pack_header, split_input
from tests.native.jails import source_of

ENV = (("LD_LIBRARY_PATH", "/job/lib"), ("OMP_NUM_THREADS", "7"), ("PYTHONHASHSEED", "5"), ("TZ", "XYZ-3"))


def header(**fields):
    return Call(1, 1 << 30, 60, b"", ("true",), **fields)


@pytest.mark.slow
def test_python_has_the_variables_from_its_start_and_stays_warm(bench):
    source = """
        import os, sys, time
        sys.calls = getattr(sys, "calls", 0) + 1
        start = open("/proc/self/environ").read().split("\\0")
        result = hash("a"), time.timezone, os.environ["OMP_NUM_THREADS"], "LD_LIBRARY_PATH=/job/lib" in start
        result += (sys.calls,)
    """
    expected = int(subprocess.check_output([sys.executable, "-c", "print(hash('a'))"], env=dict(ENV)))
    assert bench.value(source, env=ENV) == (expected, -3 * 3600, "7", True, 1)
    assert bench.value(source, env=ENV)[-1] == 2
    assert bench.value(source)[1:] == (0, "1", False, 1)


@pytest.mark.slow
def test_the_bytecode_of_a_sent_module_is_no_written_file(bench, tmp_path):
    files = source_of({"main.py": b"import helper", "helper.py": b"open('result', 'w')"}, tmp_path / "in")
    script = f"{view.Python.find(None).program} -S main.py"
    assert list(bench.new_files(script, files=files)) == ["result"]


@pytest.mark.long
def test_only_the_call_has_the_variables(bench):
    secret = os.urandom(8).hex()
    assert bench.stdout('printf %s "$TOKEN"', env=(("TOKEN", secret + " é\n"),)) == secret + " é\n"
    # That jail is idle now, so its bubblewrap and its worker are left.
    seen = [read(f"/proc/{pid}/{name}") for pid in descendants("self") for name in ("cmdline", "environ")]
    assert sum(b"worker.py" in text for text in seen) >= 2
    assert not any(secret.encode() in text for text in seen)
    assert bench.stdout('printf %s "$TOKEN"') == ""


def descendants(pid):
    for file in Path(f"/proc/{pid}/task").glob("*/children"):
        for child in read(file).decode().split():
            yield child
            yield from descendants(child)


def read(file):
    try:
        return Path(file).read_bytes()
    except OSError:
        return b""


def test_a_header_without_variables_is_that_of_the_last_release():
    fields = msgspec.msgpack.decode(pack_header(header())[4:])
    assert list(fields) == ["cores", "memory_bytes", "seconds", "nonce", "command"]
    assert split_input(pack_header(header(env=ENV)))[0].env == ENV


@pytest.mark.parametrize(
    "env",
    [
        *(((name, "secret"),) for name in sorted(JAILS_VARIABLES)),
        (("", "secret"),),
        (("A=B", "secret"),),
        (("A", "secret\0"),),
        (("B", "secret"), ("A", "")),
        (("A", "secret"), ("A", "")),
        (("A", "secret" * 6000),),
        tuple((f"A{number:03}", "secret") for number in range(257)),
    ],
)
def test_variables_that_would_break_a_jail_are_refused_without_their_values(env):
    with pytest.raises(InvalidCall) as refusal:
        pack_header(header(env=env))
    assert "secret" not in str(refusal.value)


def test_a_jail_gets_the_settings_of_java_and_r_but_no_secret(tmp_path, monkeypatch):
    wanted = ["R/Renviron", "java-21-openjdk/security/java.security"]
    secrets = ["R/Renviron.site", "R/ldpaths", "java-21-openjdk/management/jmxremote.password", "shadow"]
    for name in wanted + secrets:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
        (tmp_path / name).chmod(0o640 if name == "R/ldpaths" else 0o644)
    (tmp_path / "R/Makeconf").symlink_to(tmp_path / "shadow")
    monkeypatch.setattr(view, "HOST_ETC", tmp_path)
    options = view.View((), (), ()).options(Path("/jail"), None, (), 1, 1 << 30)
    assert {word for word in options if word.startswith(str(tmp_path))} == {str(tmp_path / n) for n in wanted}


@pytest.mark.slow
def test_a_conda_environment_names_its_own_folders_but_no_secret(new_bench, tmp_path):
    (scripts := tmp_path / "conda/etc/conda/activate.d").mkdir(parents=True)
    (tmp_path / "conda/share").mkdir()
    lines = ['  export "DATA=${CONDA_PREFIX}/share"', 'export DATA="$CONDA_PREFIX/Library"', "export TOKEN=a"]
    (scripts / "data.sh").write_text("\n".join(lines))
    bench = new_bench(paths=(tmp_path / "conda",))
    assert bench.stdout('printf %s "$DATA$TOKEN"') == str(tmp_path / "conda/share")


@pytest.mark.long
@pytest.mark.parametrize(
    ("program", "script"),
    [
        ("keytool", "keytool -genseckey -keyalg AES -keysize 128 -keystore k -storepass secret && echo 6"),
        ("Rscript", "Rscript -e 'cat(round(coef(lm(c(6, 12) ~ c(1, 2)))[2]), fill = TRUE)'"),
    ],
)
def test_the_systems_java_and_r_run(bench, program, script):
    if not shutil.which(program, path="/usr/bin"):
        pytest.skip(f"{program} is not installed")
    assert bench.stdout(script, memory_bytes=1 << 30) == "6\n"


@pytest.mark.long
def test_onnx_runtime_keeps_its_threads_on_the_reserved_core(bench):
    source = """
        import os, onnxruntime, onnxruntime.datasets
        before = set(os.listdir("/proc/self/task"))
        session = onnxruntime.InferenceSession(onnxruntime.datasets.get_example("sigmoid.onnx"))
        threads = set(os.listdir("/proc/self/task"))
        cores = {core for thread in threads for core in os.sched_getaffinity(int(thread))}
        result = len(cores), len(threads - before)
    """
    assert bench.value(source) == (1, 0)
