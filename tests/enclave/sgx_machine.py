"""The files of an SGX machine, and stand-ins for Gramine's commands. The worker is real."""

import os
import shlex
import sys
from pathlib import Path

from noria.enclave.image import image_folder
from noria.enclave.image_build import build_images
from noria.enclave.image_tools import Gramine
from noria.enclave.machine_facts import Machine
from noria.work.pool.enclave_process import worker_command
from noria.work.runtimes import Runtime, pinned
from tests.work.modules import ECHO

FLAGS = "fpu fsgsbase sgx sgx_lc"
EPC = "sys/devices/system/node/node{}/x86/sgx_total_bytes"
QCNL = "etc/sgx_default_qcnl.conf"
AESM = "var/run/aesmd/aesm.socket"

RENDER = r"""
if [ "$1" = --no-check ]; then echo "folder = '$home/gramine'"; exit; fi
while [ $# -gt 2 ]; do pair=${1#-D}; edits="$edits s|{{ ${pair%=*} }}|${pair#*=}|;"; shift; done
sed "$edits" "$1" > "$2"
"""
SIGN = """
cp "$4" "$6"
{ head -c 960 /dev/zero; cat "$4" root/python.compiled | sha256sum | head -c 32; head -c 816 /dev/zero; } \
    > "${4%.manifest}.sig"
"""
# Runs the worker with the manifest's arguments, whose paths it maps as Gramine would.
LAUNCH = """
import os, sys, tomllib
manifest = tomllib.load(open(sys.argv[2] + ".manifest.sgx", "rb"))
root = manifest["fs"]["root"]["uri"].removeprefix("file:")
def host(word):
    return sys.argv[1] if word == "/dev/attestation" else root + word if word[0] == "/" else word
print("Gramine is starting", file=sys.stderr, flush=True)
os.execv(host(manifest["libos"]["entrypoint"]), list(map(host, manifest["loader"]["argv"])))
"""


class SgxMachine:
    """A complete machine with 16 GiB of encrypted memory and no image. Tests take parts away."""

    def __init__(self, root: Path, monkeypatch):
        self.root = root
        self.set_processor(FLAGS)
        for name in ("dev/sgx_enclave", AESM, "etc/aesmd.conf", "lib/libc.so.6", "lib/libgcc_s.so.1"):
            self.write(name, "host")
        for name in ("sgx/libpal.so", "libsysdb.so", "runtime/glibc/libc.so.6"):
            self.write(f"gramine/{name}", "gramine")
        for node in (0, 1):
            self.write(EPC.format(node), f"{8 << 30}\n")
        self.write("proc/mounts", "udev /dev devtmpfs rw,nosuid 0 0\npts /dev/pts devpts rw,noexec 0 0\n")
        self.write(QCNL, '{"pccs_url": "https://localhost:8081/"}')
        self.tool("is-sgx-available", "exit 1")
        self.tool("gramine-manifest", RENDER)
        self.tool("gramine-sgx-sign", SIGN)
        self.tool("gramine-sgx-gen-private-key", 'echo PRIVATE KEY > "$1"')
        self.tool("ldd", 'echo "vdso (0x1)"; for file in "$home"/lib/*; do echo " x => $file (0x7f)"; done')
        self.set_launcher(f'exec {shlex.join([sys.executable, "-IS", "-c", LAUNCH])} "$home/reports" "$1"')
        self.worker = self.tool("worker", f'exec {shlex.join(worker_command())} "$@"')
        self.runtime = small_runtime(root)
        monkeypatch.setenv("PATH", str(root / "bin"), prepend=os.pathsep)
        monkeypatch.setenv("NORIA_CACHE", str(root / "cache"))

    def write(self, name, text):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def remove(self, *names):
        for name in names:
            (self.root / name).unlink()

    def tool(self, name, script):
        path = self.write(f"bin/{name}", f"#!/bin/sh -e\nhome={shlex.quote(str(self.root))}\n{script}\n")
        path.chmod(0o755)
        return path

    def set_processor(self, flags, vendor="GenuineIntel"):
        self.write("proc/cpuinfo", f"vendor_id\t: {vendor}\nmodel name\t: Chip\nflags\t\t: {flags}\n\n" * 2)

    def set_launcher(self, script, version="1.9"):
        self.tool("gramine-sgx", f'[ "$1" != --version ] || exec echo "Gramine {version} (0)"\n{script}')

    def read(self):
        return Machine.read(self.root)

    def build(self, *sizes, folder=None, science=None):
        folder = folder or image_folder()
        return build_images(
            self.worker, self.runtime, Gramine.find(), folder, sizes or [2], ignore_progress, science
        )


def small_runtime(folder):
    """Return a program that stands for Python, and compiles at once."""
    path = folder / "echo.wasm"
    path.write_bytes(ECHO)
    return Runtime("python", pinned("python").program_id, path)


def ignore_progress(stage, fraction):
    pass
