"""``noria job run --native``: runs an installed command on members. See `docs/guide/native.md`."""
