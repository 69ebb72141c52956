"""Two applications that store each POST's body in SQLite. A GET lists the SHA-256 hashes of all bodies."""

from typing import Final, NamedTuple

_STORE: Final = """
import hashlib, sqlite3
from contextlib import closing

def execute(*statement):
    with closing(sqlite3.connect("bodies.db", timeout=60)) as database, database:
        return database.execute(*statement).fetchall()

def save(body):
    execute("insert into bodies values (?, ?)", (hashlib.sha256(body).hexdigest(), body))
    return "saved"

def hashes():
    return " ".join(row[0] for row in execute("select hash from bodies"))

execute("create table if not exists bodies (hash, body)")
"""
_FLASK: Final = """
from flask import Flask, request

app = Flask(__name__)

@app.route("/", methods=["GET", "POST"])
def page():
    return save(request.get_data()) if request.method == "POST" else hashes()
"""
_SERVER: Final = """
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

class Page(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(hashes())

    def do_POST(self):
        self.answer(save(self.rfile.read(int(self.headers["Content-Length"]))))

    def answer(self, text):
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

ThreadingHTTPServer(("127.0.0.1", 8000), Page).serve_forever()
"""


class LabApp(NamedTuple):
    """An application's name, its file ``app.py``, and its arguments of ``noria deploy``."""

    name: str
    source: str
    arguments: str


FLASK: Final = LabApp("notes", _STORE + _FLASK, "app.py --budget 50NOR --use 3NOR/day")
SERVICE: Final = LabApp(
    "board", _STORE + _SERVER, "--native --budget 2000NOR --visitors public -- python app.py"
)
APPS: Final = (FLASK, SERVICE)
