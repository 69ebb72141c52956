import flask.testing  # noqa: F401 - Flask-Login imports it
import urllib3  # noqa: F401 - many extensions do
from flask import Flask, request
from flask_sqlalchemy import SQLAlchemy

app = Flask(__name__)
app.config["SQLALCHEMY_DATABASE_URI"] = "sqlite:///items.db"
db = SQLAlchemy(app)


class Item(db.Model):
    id = db.Column(db.Integer, primary_key=True)
    text = db.Column(db.String)


with app.app_context():
    db.create_all()


@app.get("/")
async def index():
    return {"items": [item.text for item in Item.query.all()]}


@app.post("/")
def add():
    db.session.add(Item(text=request.form["text"]))
    db.session.commit()
    return ""
