"""Private notes behind a login: a plain Flask application with SQLite. It knows nothing of Noria.

    noria deploy app.py --name notes --budget "50 NOR" --use "3 NOR/day"

It is a demonstration: its forms have no tokens against requests from other sites.
"""

import secrets
import sqlite3
from contextlib import closing
from pathlib import Path

from flask import Flask, abort, redirect, render_template, request, session
from werkzeug.security import check_password_hash, generate_password_hash

TITLE = "Notes"


def query(statement, *values):
    with closing(sqlite3.connect(Path(__file__).with_name("notes.db"))) as database, database:
        return database.execute(statement, values).fetchall()


query("CREATE TABLE IF NOT EXISTS users (name TEXT PRIMARY KEY, password TEXT)")
query("CREATE TABLE IF NOT EXISTS notes (author TEXT, text TEXT)")
query("CREATE TABLE IF NOT EXISTS secret AS SELECT ? AS key", secrets.token_hex())

app = Flask(__name__)
app.secret_key = query("SELECT key FROM secret")[0][0]
app.config["SESSION_COOKIE_SAMESITE"] = "Lax"


@app.get("/")
def index(problem=""):
    notes = query("SELECT text FROM notes WHERE author = ? ORDER BY rowid DESC", session.get("name"))
    return render_template("index.html", title=TITLE, notes=notes, problem=problem)


@app.post("/register")
def register():
    name, password = request.form["name"], request.form["password"]
    try:
        query("INSERT INTO users VALUES (?, ?)", name, generate_password_hash(password))
    except sqlite3.IntegrityError:
        return index("This name is taken."), 409
    session["name"] = name
    return redirect("/", 303)


@app.post("/login")
def login():
    found = query("SELECT password FROM users WHERE name = ?", request.form["name"])
    if not found or not check_password_hash(found[0][0], request.form["password"]):
        return index("The name or the password is wrong."), 403
    session["name"] = request.form["name"]
    return redirect("/", 303)


@app.post("/logout")
def logout():
    session.clear()
    return redirect("/", 303)


@app.post("/add")
def add():
    if "name" not in session:
        abort(403)
    query("INSERT INTO notes VALUES (?, ?)", session["name"], request.form["text"])
    return redirect("/", 303)
