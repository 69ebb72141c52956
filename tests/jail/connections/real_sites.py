"""The servers that real clients expect: a model hub, an object store, a git repository and a mail server."""

import hashlib
import random
import socket
import ssl
import subprocess
from http.server import SimpleHTTPRequestHandler
from pathlib import Path

HUB = "hub.noria.test"
FILES = "eu.files.noria.test"
STORE = "store.noria.test"
MAIL = "mail.noria.test"
WEIGHTS = random.Random(0).randbytes(1 << 20)
"""This is larger than the relay's buffers."""
DIGEST = hashlib.sha256(WEIGHTS).hexdigest()
MODEL_PATH = "/lab/model/resolve/main/weights.bin"


class Site(SimpleHTTPRequestHandler):
    """Serves a folder and stores uploads there. Like a model hub, it redirects downloads to another name."""

    protocol_version = "HTTP/1.1"

    def send_head(self):
        if self.path != MODEL_PATH:
            return super().send_head()
        self.send_response(302)
        self.send_header("Location", f"https://{FILES}/weights.bin")
        self.send_header("X-Repo-Commit", "1" * 40)
        self.send_header("X-Linked-Etag", f'"{DIGEST}"')
        self.send_header("X-Linked-Size", str(len(WEIGHTS)))
        self.send_header("Content-Length", "0")
        self.end_headers()
        return None

    def do_PUT(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        Path(self.translate_path(self.path)).write_bytes(body)
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *arguments):
        pass


def fill_site(folder: Path) -> None:
    """Create the weights, a bucket, and a repository that contains the weights."""
    (folder / "bucket").mkdir(parents=True)
    (folder / "weights.bin").write_bytes(WEIGHTS)
    git = ["git", "-c", "user.name=Ada", "-c", "user.email=ada@noria.test", "--git-dir=lab.git"]
    for words in (
        ["init", "--bare"],
        ["--work-tree=.", "add", "weights.bin"],
        ["--work-tree=.", "commit", "-m", "Add the weights"],
        ["update-server-info"],
    ):
        subprocess.run([*git, *words], cwd=folder, env={"HOME": str(folder)}, check=True, capture_output=True)


def receive_mail(link: socket.socket, tls: ssl.SSLContext) -> bytes:
    """Greet first, change to TLS as a submission server does, and return the message."""
    link.sendall(b"220 ready\r\n")
    with link.makefile("rb") as lines:
        for answer in (b"250-hello\r\n250 STARTTLS\r\n", b"220 go ahead\r\n"):
            lines.readline()
            link.sendall(answer)
    with tls.wrap_socket(link, server_side=True) as secure, secure.makefile("rb") as lines:
        for answer in (b"250 hello\r\n", b"250 sender\r\n", b"250 recipient\r\n", b"354 go ahead\r\n"):
            lines.readline()
            secure.sendall(answer)
        message = b""
        while (line := lines.readline()) not in (b".\r\n", b""):
            message += line
        secure.sendall(b"250 queued\r\n")
        lines.readline()
        secure.sendall(b"221 bye\r\n")
    return message
