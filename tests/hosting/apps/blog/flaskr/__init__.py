"""A blog with the structure of Flask's tutorial: a factory, blueprints, hashed passwords and SQLite."""

import os
from pathlib import Path

from flask import Flask

from . import auth, blog, db


def create_app():
    app = Flask(__name__, instance_relative_config=True)
    app.config["SECRET_KEY"] = os.environ.get("SECRET_KEY", "dev")
    app.config["DATABASE"] = Path(app.instance_path, "flaskr.sqlite")
    Path(app.instance_path).mkdir(exist_ok=True)
    db.init_app(app)
    app.register_blueprint(auth.bp)
    app.register_blueprint(blog.bp)
    return app
