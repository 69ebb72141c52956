from flask import Blueprint, flash, g, redirect, render_template, request, session, url_for
from werkzeug.security import check_password_hash, generate_password_hash

from .db import get_db

bp = Blueprint("auth", __name__, url_prefix="/auth")


@bp.before_app_request
def load_user():
    g.user = get_db().execute("SELECT * FROM user WHERE id = ?", (session.get("user_id"),)).fetchone()


@bp.route("/register", methods=("GET", "POST"))
def register():
    if request.method == "POST":
        db, row = get_db(), (request.form["username"], generate_password_hash(request.form["password"]))
        try:
            db.execute("INSERT INTO user (username, password) VALUES (?, ?)", row)
            db.commit()
        except db.IntegrityError:
            flash(f"User {row[0]} is already registered.")
        else:
            return redirect(url_for("auth.login"))
    return render_template("form.html", action="Register", fields=("username", "password"))


@bp.route("/login", methods=("GET", "POST"))
def login():
    if request.method == "POST":
        user = (
            get_db().execute("SELECT * FROM user WHERE username = ?", (request.form["username"],)).fetchone()
        )
        if user and check_password_hash(user["password"], request.form["password"]):
            session["user_id"] = user["id"]
            return redirect(url_for("blog.index"))
        flash("Incorrect username or password.")
    return render_template("form.html", action="Log In", fields=("username", "password"))
