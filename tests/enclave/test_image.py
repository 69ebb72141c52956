"""Building, loading and choosing the SGX image."""

import json
import shutil
import tomllib
from dataclasses import replace
from pathlib import Path

import pytest

from noria.attestation.identities import code_id
from noria.enclave.hosts import SgxHost
from noria.enclave.image import SIZES_GIB, Image, Launch, image_folder, load_images
from noria.enclave.image_build import build_images
from noria.enclave.image_tools import EnclaveUnavailable, Gramine, run_tool
from noria.enclave.machine import choose_image, plan_launch
from noria.enclave.process import WorkerCommand, running_worker
from noria.work.runtimes import SCIENCE, pinned
from tests.cli.command import assert_one_line_error, noria_here
from tests.enclave.sgx_machine import SgxMachine, ignore_progress, small_runtime

pytestmark = pytest.mark.slow

WORKER = Path(__file__).parents[2] / "build/noria-enclave"
IMAGES = [Image(Path(), size, bytes(32)) for size in SIZES_GIB]


@pytest.fixture
def sgx(tmp_path, monkeypatch):
    return SgxMachine(tmp_path / "a machine", monkeypatch)


def test_the_manifests_let_the_host_choose_nothing(sgx):
    images = sgx.build(*SIZES_GIB)
    assert [image.units for image in images] == [1, 5, 21, 85]
    for image in images:
        text = (image.folder / f"noria-{image.size_gib}g.manifest.sgx").read_text()
        manifest = tomllib.loads(text)
        settings, loader = manifest["sgx"], manifest["loader"]
        assert (settings["debug"], settings["file_check_policy"]) == (False, "strict")
        assert (settings["remote_attestation"], settings["enclave_size"]) == ("dcap", f"{image.size_gib}G")
        assert loader["argv"][loader["argv"].index("--units") + 1] == str(image.units)
        for opening in (
            "passthrough",
            "allowed_",
            "insecure__use",
            "insecure__allow",
            "_src_file",
            "--cache",
        ):
            assert opening not in text
        assert loader["insecure__disable_aslr"] == (image.size_gib == 2)
        assert settings["cpu_features"] == {"amx": "disabled"}
        assert "file:/" not in text


@pytest.mark.long
def test_an_image_with_science_gives_it_the_room_of_one_unit(sgx, capsys):
    plain = sgx.build(8)[0]
    science = replace(sgx.runtime, name=SCIENCE, program_id=pinned(SCIENCE).program_id)
    images = sgx.build(8, 32, science=science)
    assert [image.units for image in images] == [4, 20]
    assert images[0].code != plain.code
    words = tomllib.loads((images[0].folder / "noria-8g.manifest.sgx").read_text())["loader"]["argv"]
    assert "--compiled /python.compiled --compiled /science.compiled --units 4" in " ".join(words)
    assert (images[0].folder / "root/science.compiled").is_file()
    assert SgxHost(plan_launch(1, sgx.read()), "").programs == (sgx.runtime.program_id, science.program_id)
    assert_one_line_error(
        noria_here(capsys, "enclave", "build", "--science", "--size", "2GiB"), 2, "from 8, 32, 128"
    )
    with pytest.raises(EnclaveUnavailable, match="another Python runtime"):
        sgx.build(8, science=replace(science, program_id=bytes(32)))


def test_the_image_has_gramines_libc_and_no_key(sgx):
    folder = sgx.build()[0].folder
    libraries = {path.name: path.read_text() for path in (folder / "root/lib").iterdir()}
    assert libraries == {"libc.so.6": "gramine", "libgcc_s.so.1": "host"}
    assert not any(b"PRIVATE" in path.read_bytes() for path in folder.parent.rglob("*") if path.is_file())


def test_an_image_that_would_fail_only_on_hardware_is_not_built(sgx, monkeypatch):
    sgx.write("gramine/runtime/glibc/libc.so.6", "\0GLIBC_2.2.5\0GLIBC_2.39\0")
    sgx.write("lib/libgcc_s.so.1", "\0GLIBC_2.4\0GLIBC_2.42\0")
    with pytest.raises(EnclaveUnavailable, match=r"needs glibc 2\.42, but Gramine has 2\.39"):
        sgx.build()
    sgx.write("lib/libgcc_s.so.1", "\0GLIBC_2.4\0GLIBC_2.39\0")
    monkeypatch.setattr("noria.enclave.image_build.FILE_BYTES", 1000)
    with pytest.raises(EnclaveUnavailable, match="an enclave has room for"):
        sgx.build()


def test_a_build_replaces_the_image_only_if_it_succeeds(sgx):
    sgx.build(2)
    images = sgx.build(8, 8)
    assert [image.size_gib for image in images] == [8]
    sgx.tool("gramine-sgx-sign", "echo Traceback >&2; echo No space >&2; exit 1")
    with pytest.raises(EnclaveUnavailable, match=r"gramine-sgx-sign failed \(No space\)"):
        sgx.build(32)
    assert load_images(image_folder(), Gramine.find()) == images
    assert list(image_folder().parent.iterdir()) == [image_folder()]


@pytest.mark.parametrize("names", [["notes"], ["root/notes", "image.json"], ["libsysdb.so", "notes"]])
def test_a_build_never_replaces_other_files(sgx, names):
    paths = [sgx.write(f"mine/{name}", "mine") for name in names]
    with pytest.raises(EnclaveUnavailable, match="not part of an enclave image"):
        sgx.build(folder=sgx.root / "mine")
    assert all(path.read_text() == "mine" for path in paths)


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "text", "reason"),
    [
        ("cache/enclave/root/python.compiled", "", "python.compiled' is missing or has changed"),
        ("cache/enclave/noria-2g.sig", "", "damaged"),
        ("cache/enclave/image.json", "{", "damaged"),
        ("cache/enclave/image.json", '{"program": "", "pal": "", "files": {}}', "no signed manifest"),
        ("gramine/sgx/libpal.so", "updated", "another package of Gramine"),
    ],
)
def test_an_unusable_image_is_explained(sgx, name, text, reason):
    sgx.build()
    sgx.write(name, text)
    with pytest.raises(EnclaveUnavailable, match=f"{reason}.*make enclave"):
        plan_launch(1, sgx.read())


def test_an_image_with_another_runtime_is_refused(sgx):
    sgx.runtime = replace(sgx.runtime, program_id=bytes(32))
    with pytest.raises(EnclaveUnavailable, match="another Python runtime"):
        sgx.build()


@pytest.mark.parametrize(
    ("epc_gib", "units", "size_gib"),
    [(0, 4, 2), (0.1, 4, 2), (7.9, 4, 2), (8, 4, 8), (512, 1, 2), (512, 5, 8), (512, 6, 32), (512, 99, 128)],
)
def test_the_smallest_sufficient_image_that_fits_is_chosen(epc_gib, units, size_gib):
    assert choose_image(IMAGES, int(epc_gib * 2**30), units).size_gib == size_gib


def test_an_image_that_does_not_fit_is_refused():
    with pytest.raises(EnclaveUnavailable, match="has 32 GiB, more than"):
        choose_image(IMAGES[2:], 16 << 30)


def test_a_launch_names_the_image_and_passes_no_secrets(sgx, monkeypatch):
    monkeypatch.setenv("NORIA_PASSWORD", "secret")
    images = sgx.build(2, 8, 32)
    launch = plan_launch(20, sgx.read())
    assert launch.command == (str(sgx.root / "bin/gramine-sgx"), "noria-8g")
    assert (launch.folder, launch.units, launch.code) == (image_folder(), 5, images[1].code)
    assert list(launch.environment) == ["PATH"]


def test_a_tool_that_hangs_is_stopped():
    with pytest.raises(EnclaveUnavailable, match="sleep did not finish"):
        run_tool("sleep", "1000", timeout_seconds=0.01)


def test_the_command_prints_the_codes(sgx, monkeypatch, capsys):
    monkeypatch.setattr("noria.cli.enclave.build.ensure_installed", lambda: sgx.runtime)
    command = ("enclave", "build", "--worker", sgx.worker)
    rows = json.loads(noria_here(capsys, *command, "--json").stdout)["images"]
    assert [row["size_gib"] for row in rows] == [2, 8, 32, 128]
    assert rows[1]["code"] == "0x" + code_id("sgx", bytes.fromhex(rows[1]["measurement"][2:])).hex()
    outcome = noria_here(capsys, *command, "--size", "8GiB", "--output", sgx.root / "other")
    assert [row["size_gib"] for row in rows if row["code"] in outcome.stdout] == [8]
    assert "does not list" in outcome.stdout
    assert "never run on hardware" in outcome.stderr


def test_the_command_explains_what_is_missing(sgx, monkeypatch, capsys):
    assert_one_line_error(noria_here(capsys, "enclave", "build", "--size", "4GiB"), 2, "2, 8, 32, 128")
    assert_one_line_error(noria_here(capsys, "enclave", "build", "--worker", "absent"), 2, "make enclave")
    monkeypatch.setenv("PATH", str(sgx.root))
    assert_one_line_error(noria_here(capsys, "enclave", "build"), 1, "Gramine is not installed", "1.9")


@pytest.mark.skipif(not (shutil.which("gramine-direct") and WORKER.exists()), reason="needs `make enclave`")
async def test_gramine_measures_two_builds_alike_and_starts_the_worker(tmp_path):
    gramine, runtime = Gramine.find(), small_runtime(tmp_path)
    [first], [second] = (
        build_images(WORKER, runtime, gramine, tmp_path / name, [2], ignore_progress) for name in ("a", "b c")
    )
    assert first.code == second.code
    view = run_tool("gramine-sgx-sigstruct-view", "--output-format=json", first.folder / "noria-2g.sig")
    assert json.loads(view)["mr_enclave"] == first.measurement.hex()
    launch = Launch.of(second, replace(gramine, launcher=Path(shutil.which("gramine-direct"))))
    command = WorkerCommand(launch.command, launch.start_seconds, launch.folder, launch.environment)
    async with running_worker(command) as worker:
        assert worker.port
