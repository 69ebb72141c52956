"""Finds the application, and does once what its framework would otherwise repeat in every request."""

import mimetypes
import os
import sqlite3
import sys
import time
from contextlib import suppress
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

from . import databases
from .leftovers import instances
from .messages import Request
from .servers import is_asgi, wsgi

NAMES: Final = ("application", "app", "create_app()", "make_app()")
UNWRITABLE: Final = (sqlite3.SQLITE_READONLY, sqlite3.SQLITE_CANTOPEN)
LATE_IMPORTS: Final = {
    "encodings": "encodings.ascii encodings.idna encodings.latin_1 _strptime",
    "django": "django.contrib.sessions.serializers django.contrib.messages.storage.fallback "
    "django.contrib.staticfiles.storage django.conf.locale.en.formats",
    "django.contrib.admin": "django.contrib.admin.forms",
}
"""What a package imports on first use."""


def load(entry: str) -> Any:
    """Return the application that ``module``, ``module:name`` or ``module:factory()`` names."""
    # A script may end by starting its development server.
    if find_spec("flask"):
        import_module("flask").Flask.run = lambda *_, **__: None
        _rehearse(import_module("flask"))
    if find_spec("bottle"):
        vars(import_module("bottle"))["run"] = lambda *_, **__: None
    path, _, name = entry.partition(":")
    module = import_module(path)
    for each in [name] if name else NAMES:
        found = getattr(module, each.removesuffix("()"), None)
        if callable(found) and type(found).__name__ != "AppStack":
            application = found() if each.endswith("()") or each + "()" in NAMES else found
            return _django(application) if "django.core.handlers.base" in sys.modules else application
    if not name and "bottle" in sys.modules and (default := sys.modules["bottle"].default_app()).routes:
        return default
    raise LookupError(f"{path} has no {name or ' or '.join(NAMES)}; name the application as {path}:NAME")


def warm_up() -> None:
    """Compile templates and routes. A broken one fails in the request that uses it, as it does elsewhere."""
    mimetypes.init()
    for name in " ".join(names for package, names in LATE_IMPORTS.items() if package in sys.modules).split():
        with suppress(Exception):
            import_module(name)
    for flask in _instances("flask", "Flask"):
        flask.url_map.update()
        flask.jinja_env  # noqa: B018 - it is made on first use
    for environment in _instances("jinja2", "Environment"):
        with suppress(Exception):
            for name in environment.list_templates(filter_func=_is_template)[:400]:
                with suppress(Exception):
                    environment.get_template(name)
    if "sqlalchemy.orm" in sys.modules:
        with suppress(Exception):
            sys.modules["sqlalchemy.orm"].configure_mappers()


def _rehearse(flask: Any) -> None:
    """Fill the caches of Flask and of the interpreter with an application that has no side effects."""
    application = flask.Flask("rehearsal", root_path="/noria")
    application.secret_key = "rehearsal"
    page = application.jinja_env.from_string("{% for x in 'ab' %}{{ x }}{{ url_for('page') }}{% endfor %}")
    application.add_url_rule("/", "page", lambda: flask.render_template(page))
    for _ in range(8):
        wsgi(application, Request(b"GET / HTTP/1.1\r\nhost: a:1\r\ncookie: a=b\r\n\r\n")).encode("GET")


def _django(application: Any) -> Any:
    """Also migrate and serve the static files, because an owner has no shell for ``manage.py``."""
    settings = import_module("django.conf").settings
    if settings.DEBUG:
        print("noria: DEBUG is on, so Django shows tracebacks and settings to visitors")
    if settings.is_overridden("TIME_ZONE") and settings.TIME_ZONE and os.environ.get("TZ") == "UTC":
        # Django does this only for a module of settings, not for `settings.configure`.
        os.environ["TZ"] = settings.TIME_ZONE
        time.tzset()
    with databases.unnoted():
        _migrate(import_module("django.db").connections)
    _open_caches(import_module("django.core.cache").caches)
    import_module("django.urls").get_resolver().reverse_dict  # noqa: B018
    import_module(settings.SESSION_ENGINE)
    import_module("django.utils.timezone").get_default_timezone()
    import_module("django.contrib.auth.hashers").get_hashers()
    import_module("django.contrib.auth.password_validation").get_default_password_validators()
    forms = import_module("django.forms.renderers").get_default_renderer()
    for backend in [
        *import_module("django.template").engines.all(),
        *filter(None, [getattr(forms, "engine", None)]),
    ]:
        getattr(getattr(backend, "engine", None), "template_context_processors", None)
        for folder in map(Path, backend.template_dirs):
            for file in folder.rglob("*.html"):
                with suppress(Exception):
                    backend.get_template(file.relative_to(folder).as_posix())
    is_served = any("whitenoise" in name for name in settings.MIDDLEWARE)
    if is_served or "django.contrib.staticfiles" not in settings.INSTALLED_APPS:
        return application
    handlers = import_module("django.contrib.staticfiles.handlers")
    return (handlers.ASGIStaticFilesHandler if is_asgi(application) else handlers.StaticFilesHandler)(
        application
    )


def _migrate(connections: Any) -> None:
    """Bring each SQLite database up to date."""
    aliases = [alias for alias in connections if connections.settings[alias]["ENGINE"].endswith("sqlite3")]
    if has_default := "default" in aliases:
        aliases.remove("default")
        _migrate_one("default")
        # A data migration that names no database would add its rows to this one again.
        connections["default"].cursor().execute("pragma query_only = 1")
    for alias in aliases:
        try:
            tables = connections[alias].introspection.table_names()
            if tables and "django_migrations" not in tables:
                print(f"noria: the database {alias!r} has tables but no migrations, so it stays as it is")
            else:
                _migrate_one(alias)
        except import_module("django.db").OperationalError as error:
            if getattr(error.__cause__, "sqlite_errorcode", 0) & 255 not in UNWRITABLE:
                raise
            print(
                f"noria: the database {alias!r} is not fully migrated ({error}); it is read-only, or a "
                "migration writes to the default database and needs using(schema_editor.connection.alias)"
            )
    if has_default:
        connections["default"].cursor().execute("pragma query_only = 0")
    connections.close_all()


def _migrate_one(alias: str) -> None:
    call_command = import_module("django.core.management").call_command
    call_command("migrate", database=alias, interactive=False, verbosity=0)
    call_command("createcachetable", database=alias, verbosity=0)


def _open_caches(caches: Any) -> None:
    """Create the caches in memory now, so that a request's changes to them are noticed."""
    for alias in caches:
        if caches.settings[alias]["BACKEND"].endswith("LocMemCache"):
            caches[alias]


def _is_template(name: str) -> bool:
    return name.endswith((".html", ".htm", ".xml", ".txt", ".j2", ".jinja", ".jinja2"))


def _instances(module: str, name: str) -> list[Any]:
    return instances(getattr(sys.modules.get(module), name, ()))
