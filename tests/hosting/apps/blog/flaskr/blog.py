from flask import Blueprint, g, redirect, render_template, request, url_for

from .db import get_db

bp = Blueprint("blog", __name__)


@bp.route("/")
def index():
    query = "SELECT * FROM post JOIN user ON author_id = user.id ORDER BY post.id DESC"
    return render_template("index.html", posts=get_db().execute(query).fetchall())


@bp.route("/create", methods=("GET", "POST"))
def create():
    if g.user is None:
        return redirect(url_for("auth.login"))
    if request.method == "POST":
        row = request.form["title"], request.form["body"], g.user["id"]
        get_db().execute("INSERT INTO post (title, body, author_id) VALUES (?, ?, ?)", row)
        get_db().commit()
        return redirect(url_for("blog.index"))
    return render_template("form.html", action="Save", fields=("title", "body"))
