"""The compiled code of `science_patches`, and the steps that install it in a unit.

Compiling would cost each unit far more fuel than loading. The sandbox's own CPython compiles and compresses
these modules and those of `bytecode.GUESTS`, so the committed ``.z`` files do not depend on the machine.
After a change, regenerate them::

    python -m noria.functions.preludes.patch_code
"""

from __future__ import annotations

import marshal
import pickle
import re
import zlib
from functools import cache
from pathlib import Path
from typing import Final

from noria.functions.capture.recipes import guest_function
from noria.functions.preludes.bytecode import GUESTS, call_steps, pickled
from noria.functions.results.notices import SandboxWarning
from noria.primitives.voice import warn
from noria.work.guest import container
from noria.work.science_patches.intent import marks
from noria.work.science_patches.start import INSTALLED

FOLDER: Final = Path(__file__).parents[2] / "work/science_patches"
COMPILE_FUEL: Final = 10**11
UNCOMPRESSED: Final = "lookup_guest"
"""Decompressing it would cost 1.6 million fuel, so that limits which were enough for 0.7.0 would not be."""


def module_names() -> list[str]:
    """Return the names of the modules that units carry."""
    return sorted(path.stem for path in FOLDER.glob("[!.]*.z"))


@cache
def packed_modules() -> bytes:
    """Return the bytes that all units of the scientific runtime contain."""
    codes = {name: (FOLDER / f"{name}.z").read_bytes() for name in module_names() if name != "start"}
    # Decompressing these would cost every unit as much fuel as loading them.
    codes |= {name: zlib.decompress(codes[name]) for name in ("memory", "ufuncs", *INSTALLED)}
    # Version 2 of the format is the same on every Python.
    return marshal.dumps(codes, 2)


def patch_steps(first: int = 0, *, then: bytes = b"") -> tuple[container.Step, ...]:
    """Return the steps that install the patches, numbered from `first`. `then` continues their pickle."""
    return call_steps(first, "pickle", "loads", _installer() + then + pickle.STOP)


def warn_if_unpatched(archive: bytes) -> None:
    """Warn if a prebuilt input for the scientific runtime lacks this version's patches."""
    if packed_modules() not in archive:
        warn(
            "this input lacks the patches of python-science, so integers may overflow without notice: "
            "build it with capture(function, SCIENCE), or pass the function to an executor",
            SandboxWarning,
        )


@cache
def _installer() -> bytes:
    start = zlib.decompress((FOLDER / "start.z").read_bytes())
    # This pickle runs `exec(marshal.loads(start), {"PACKED": ...})`. Each call of a group repeats the steps,
    # and the same in further steps would cost more fuel. Only the sandbox loads it.
    template = b"cbuiltins\nexec\n(cmarshal\nloads\n(%btR}VPACKED\n%bstR"
    return template % (pickled(start), pickled(packed_modules()))


def compiled(name: str) -> bytes:
    """Compile a module in the ``python`` runtime, which has the same interpreter as the scientific one."""
    from noria._core import Sandbox
    from noria.functions.captured import capture
    from noria.functions.results.decode import decode_result
    from noria.work.folders import compiled_folder
    from noria.work.runtimes import ensure_installed

    runtime = ensure_installed("python")
    sandbox = Sandbox(compiled_folder())
    program = sandbox.load_cached(runtime.program_id) or sandbox.load(runtime.path.read_bytes())
    texts = {path.stem: path.read_text("utf-8") for path in FOLDER.glob("[!.]*.py")}
    text = GUESTS[name].read_text("utf-8") if name in GUESTS else texts.pop(name)
    others = set(re.findall(r"\b[A-Z_]+\b", "\n".join(texts.values())))
    for level in [0] if name == UNCOMPRESSED else range(9, 0, -1):
        call = capture(guest_function(_compile)).call((name, text, others, level))
        code = bytes(decode_result(program.run(call.archive, COMPILE_FUEL).output))
        # Preludes are searched for integer types along with the user's data, and may spell one by chance.
        if name not in GUESTS or not any(marks(code, ())):
            return code
    raise ValueError(f"the bytecode of {name} spells an integer type: rename one of its variables")


def _compile(name: str, text: str, others: set[str], level: int) -> bytes:
    """Leave out comments, annotations and columns: they would cost fuel, and their edits would change ids.

    Names cost fuel too, so integer constants are inlined. Those that other modules name also stay.
    """
    import ast
    import marshal
    import zlib

    numbers: dict[str, int] = {}

    class Strip(ast.NodeTransformer):
        def visit_Assign(self, node: ast.Assign) -> ast.AST | None:
            names, values = (getattr(each, "elts", [each]) for each in (node.targets[0], node.value))
            if node.col_offset or not all(type(getattr(each, "value", None)) is int for each in values):
                return self.generic_visit(node)
            numbers.update({one.id: value.value for one, value in zip(names, values, strict=True)})
            return node if any(one.id in others for one in names) else None

        def visit_Name(self, node: ast.Name) -> ast.AST:
            return ast.Constant(numbers[node.id]) if node.id in numbers else node

        def visit_Expr(self, node: ast.Expr) -> ast.AST | None:
            return None if isinstance(node.value, ast.Constant) else self.generic_visit(node)

        def visit_ImportFrom(self, node: ast.ImportFrom) -> ast.AST | None:
            return None if node.module in ("typing", "__future__") else node

        def visit_AnnAssign(self, node: ast.AnnAssign) -> ast.AST | None:
            return node.value and ast.Assign([node.target], self.visit(node.value), lineno=0)

    tree = Strip().visit(ast.parse(text))
    for node in ast.walk(tree):
        vars(node).update({key: None for key in ("annotation", "returns") if hasattr(node, key)})
        if isinstance(node, ast.FunctionDef | ast.ClassDef) and not node.body:
            node.body = [ast.Pass()]
    tree = ast.parse(ast.unparse(tree))
    for node in ast.walk(tree):
        vars(node).update(col_offset=-1, end_col_offset=-1)
    return zlib.compress(marshal.dumps(compile(tree, f"<noria {name}>", "exec", optimize=2)), level)


if __name__ == "__main__":
    for each in (*FOLDER.glob("[a-z]*.py"), *GUESTS.values()):
        each.with_suffix(".z").write_bytes(compiled(each.stem))
