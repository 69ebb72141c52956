"""Loads its file once, and rewrites it in each request."""

import json
from pathlib import Path

from bottle import get, post, request, run

FILE = Path("todos.json")
todos = json.loads(FILE.read_text()) if FILE.exists() else []


@get("/")
def index():
    return {"items": todos}


@post("/")
def add():
    todos.append(request.forms.text)
    FILE.write_text(json.dumps(todos))


run(host="127.0.0.1", port=0)
