import asyncio
import sqlite3
from contextlib import asynccontextmanager
from urllib.parse import parse_qs

from starlette.applications import Starlette
from starlette.background import BackgroundTask
from starlette.responses import FileResponse, JSONResponse, Response, StreamingResponse
from starlette.routing import Route

tasks, unsaved = set(), []


@asynccontextmanager
async def lifespan(app):
    db = sqlite3.connect("items.db", isolation_level=None)
    db.execute("CREATE TABLE IF NOT EXISTS items (text)")
    yield {"db": db}
    db.executemany("INSERT INTO items VALUES (?)", unsaved)


def index(request):
    return JSONResponse({"items": [text for (text,) in request.state.db.execute("SELECT * FROM items")]})


async def add(request):
    (text,) = parse_qs((await request.body()).decode())["text"]

    def save():
        request.state.db.execute("INSERT INTO items VALUES (?)", (text,))

    async def later():
        await asyncio.sleep(3600 if text == "never" else 5)
        await asyncio.to_thread(save)

    if text == "background":
        return Response(background=BackgroundTask(save))
    if text == "shutdown":
        unsaved.append((text,))
    else:
        tasks.add(asyncio.create_task(later()))
    return Response()


async def echo(request):
    scope = request.scope
    seen = [request.path_params["rest"], scope["scheme"], request.client.host, request.headers.getlist("x-a")]
    return JSONResponse(seen)


routes = [
    Route("/", index),
    Route("/", add, methods=["POST"]),
    Route("/echo/{rest:path}", echo),
    Route("/file", lambda request: FileResponse(__file__)),
    Route("/stream", lambda request: StreamingResponse(iter("abc"))),
    Route("/fail", lambda request: 1 / 0),
]
app = Starlette(routes=routes, lifespan=lifespan)
