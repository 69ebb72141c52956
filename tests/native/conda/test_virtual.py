"""Which machines and GPUs meet the needs of a conda environment."""

from dataclasses import replace

import pytest

from noria._core import MachineFailure
from noria.jail.conda import virtual
from noria.jail.conda.virtual import VirtualNeed, check_needs
from noria.jail.gpus.devices import Gpu

A40 = Gpu("NVIDIA", "", "", 0, "", "", cuda_major=12, cuda_minor=4, capability=86)
V100 = replace(A40, capability=70)
SILENT = Gpu("NVIDIA", "", "", 0, "", "")
RADEON = Gpu("AMD", "", "", 0, "", "")


def is_met(name, version="", build="", gpus=(), is_constraint=False):
    try:
        check_needs([VirtualNeed("tool", name, version, build, is_constraint)], gpus)
    except MachineFailure:
        return False
    return True


@pytest.mark.parametrize(
    "text",
    [
        *("", "*", ">=12", ">=12.5", ">12.4", "<12.10", ">=12,<13.0a0", ">=11.2,<12.0.a0", "12", "12.4"),
        *("=12", "11.*", "11.*|12.*", "<12|>=13", "!=12.*", "~=12.1", "~=12.5", "<12.4.0a0"),
    ],
)
def test_a_range_means_what_it_means_to_the_solver(text):
    rattler = pytest.importorskip("rattler")
    version = rattler.MatchSpec(f"__cuda {text}").version
    expected = rattler.VersionSpec(version or "*").matches(rattler.Version("12.4"))
    assert is_met("__cuda", version or "", gpus=[A40]) == expected


@pytest.mark.parametrize(
    ("name", "version", "gpus", "as_dependency", "as_constraint"),
    [
        ("__glibc", ">=2.17,<3.0.a0", [], True, True),
        ("__glibc", ">=9", [], False, False),
        ("__linux", "<3", [], False, False),
        ("__osx", "", [], False, True),
        ("__future", ">=1", [], True, True),
        ("__glibc", "unreadable", [], True, True),
        ("__cuda", ">=13", [], True, True),
        ("__cuda", ">=13", [A40], False, False),
        ("__cuda", ">=13", [SILENT], True, True),
        ("__cuda", ">=12", [RADEON], False, True),
        ("__cuda_arch", ">=7.5", [A40, SILENT], True, True),
        ("__cuda_arch", ">=7.5", [A40, V100], False, False),
    ],
)
def test_only_a_known_lack_is_refused(name, version, gpus, as_dependency, as_constraint):
    assert is_met(name, version, gpus=gpus) == as_dependency
    assert is_met(name, version, gpus=gpus, is_constraint=True) == as_constraint


def test_a_processor_meets_its_model_its_family_and_its_levels(tmp_path, monkeypatch):
    flags = " ".join(virtual.LEVELS.values()).replace("avx512vl", "")
    (tmp_path / "cpuinfo").write_text(f"processor\t: 0\nflags\t\t: {flags}\n")
    monkeypatch.setattr(virtual, "CPU_LIST", tmp_path / "cpuinfo")
    monkeypatch.setattr(virtual.platform, "machine", lambda: "x86_64")
    monkeypatch.setattr(virtual, "_levels", virtual._levels.__wrapped__)
    monkeypatch.setattr(virtual, "_model", lambda: "zen3")
    met = ["", "x86_64", "x86_64_v3", "zen3", "zen*", "^(haswell|zen3)$"]
    assert [one for one in [*met, "x86_64_v4", "zen4", "aarch64"] if is_met("__archspec", "1.*", one)] == met
