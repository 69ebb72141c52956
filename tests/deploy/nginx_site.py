"""The example for nginx as a complete configuration, and a certificate for it."""

import os
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from tests.deploy.manifests import ROOT
from tests.oracle.https import _certificate

NGINX = shutil.which("nginx", path=os.environ["PATH"] + ":/usr/sbin")
NEEDS_NGINX = pytest.mark.skipif(NGINX is None, reason="nginx is not installed: apt-get install nginx-light")
EXAMPLE = (ROOT / "deploy/nginx/noria.conf").read_text()


def write_certificate(folder: Path, hosts: Sequence[str]) -> Path:
    """Write a self-signed certificate and its key, and return the certificate's path."""
    key = ec.generate_private_key(ec.SECP256R1())
    names = x509.SubjectAlternativeName([x509.DNSName(host) for host in hosts])
    certificate = folder / "fullchain.pem"
    certificate.write_bytes(_certificate("root", key, key, (-1, 1), names).public_bytes(Encoding.PEM))
    (folder / "privkey.pem").write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    return certificate


def nginx_command(folder: Path, changes: Mapping[str, object], site: str = EXAMPLE) -> list[str]:
    """Write a configuration with replaced texts, and return the command that runs it.

    The folder holds the certificate and the network file. nginx writes ``nginx.pid`` there once it listens.
    """
    for old, new in {
        "listen [::]:443 ssl;": "",
        "/etc/letsencrypt/live/rpc.example.org": folder,
        "/var/www/noria": folder,
        **changes,
    }.items():
        site = site.replace(old, str(new))
    temporary = "".join(
        f"{kind}_temp_path {folder}/{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    )
    (folder / "nginx.conf").write_text(
        f"daemon off; master_process off; pid {folder}/nginx.pid; events {{}}"
        f" http {{ access_log off; {temporary}\n{site} }}"
    )
    return [NGINX, "-e", "stderr", "-c", str(folder / "nginx.conf")]
