"""The branches for macOS, as far as Linux can run them."""

import errno
import fcntl
import os
import resource
import ssl
import sys
import threading
from pathlib import Path
from unittest.mock import Mock

import psutil
import pytest

from noria.attestation.simulator import TEST_ROOT
from noria.client.estimates.comparison import SampleCall, compare_calls
from noria.primitives.errors import OperationError
from noria.primitives.system import certificates, limits, storage, workers


@pytest.fixture(autouse=True)
def mac(monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")


def test_a_path_has_the_file_system_of_its_nearest_mount_point(monkeypatch):
    mounts = [Mock(mountpoint="/", fstype="apfs"), Mock(mountpoint="/Volumes/a on b (1)", fstype="smbfs")]
    monkeypatch.setattr(psutil, "disk_partitions", lambda all: mounts if all else mounts[:1])
    assert storage.file_system_of(Path("/Volumes/a on b (1)/new")) == "smbfs"
    assert storage.file_system_of(Path("/Volumes/a")) == "apfs"


def test_a_flush_reaches_the_drive_or_fails(tmp_path, monkeypatch):
    flush = Mock(side_effect=[0, OSError(errno.ENOTSUP, "no"), OSError(errno.EIO, "broken")])
    monkeypatch.setattr(fcntl, "fcntl", flush)
    with (tmp_path / "file").open("wb") as file:
        storage.allocate(file.fileno(), 5000)
        storage.sync_descriptor(file.fileno())
        storage.sync_descriptor(file.fileno())
        with pytest.raises(OSError, match="broken"):
            storage.sync_descriptor(file.fileno())
        flush.assert_called_with(file.fileno(), 51)
    assert (tmp_path / "file").read_bytes() == bytes(5000)


@pytest.mark.parametrize(
    ("given", "wanted"),
    [((256, resource.RLIM_INFINITY), [10_240]), ((256, 4096), [4096]), ((20_000, 30_000), [])],
)
def test_only_the_limit_on_open_files_changes_and_only_upwards(monkeypatch, given, wanted):
    changes = []
    monkeypatch.setattr(resource, "getrlimit", lambda _: given)
    monkeypatch.setattr(resource, "setrlimit", lambda _, pair: changes.append(pair[0]))
    limits.raise_open_files()
    workers.limit_memory(1 << 30)
    assert changes == wanted


def test_free_memory_is_a_percentage(monkeypatch):
    monkeypatch.setattr(limits, "output_of", Mock(side_effect=["50\n", None]))
    assert limits.free_memory_bytes() == limits.total_memory_bytes() // 2
    assert limits.free_memory_bytes() is None


def test_a_python_without_authorities_takes_the_systems(tmp_path, monkeypatch):
    (tmp_path / "cert.pem").write_text(ssl.DER_cert_to_PEM_cert(TEST_ROOT))
    monkeypatch.setattr(certificates, "MAC_AUTHORITIES", str(tmp_path / "cert.pem"))
    monkeypatch.setattr(ssl, "create_default_context", lambda: ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    monkeypatch.delenv("SSL_CERT_DIR", raising=False)
    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    assert certificates.tls_context().cert_store_stats()["x509"] == 1
    monkeypatch.setenv("SSL_CERT_FILE", "chosen.pem")
    assert certificates.tls_context().cert_store_stats()["x509"] == 0


@pytest.mark.long
def test_a_comparison_needs_no_fork(monkeypatch):
    monkeypatch.delattr(os, "fork")
    calls = [SampleCall(number, 2, None, 0.0) for number in (1, 2, 0, 1)]
    found = compare_calls(lambda number: 2 * number if number else os._exit(3), calls)
    assert found.compared == 3
    assert [each.native for each in found.differences] == ["4", "ends the interpreter (exit code 3)"]


@pytest.mark.long
def test_what_cannot_reach_a_new_interpreter_is_no_difference():
    class Unloadable:
        def __reduce__(self):
            return int, ("x",)

    for argument, reason in ((threading.Lock(), "TypeError"), (Unloadable(), "ValueError")):
        with pytest.raises(OperationError, match=f"cannot be repeated in a new interpreter .{reason}"):
            compare_calls(id, [SampleCall(argument, 1, None, 0.0)])
