"""Finds the application, and does once what its framework would otherwise repeat in every request."""

import mimetypes
import sys
from contextlib import suppress
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

from .leftovers import instances
from .messages import Request
from .servers import is_asgi, wsgi

NAMES: Final = ("application", "app", "create_app()", "make_app()")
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
    if settings.DATABASES["default"].get("ENGINE", "").endswith("sqlite3"):
        import_module("django.core.management").call_command("migrate", interactive=False, verbosity=0)
        import_module("django.db").connections.close_all()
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


def _is_template(name: str) -> bool:
    return name.endswith((".html", ".htm", ".xml", ".txt", ".j2", ".jinja", ".jinja2"))


def _instances(module: str, name: str) -> list[Any]:
    return instances(getattr(sys.modules.get(module), name, ()))
