"""Results with a tensor, as a dishonest miner could write them."""

from noria.native.bootstrap.tensors import FORM, TensorForm
from noria.native.results import decode_output
from noria.work.guest.container import OUTPUT_MAGIC
from noria.work.guest.encoder import encode


def form(**changes):
    return tuple(TensorForm("float32", (2, 3), (3, 1), False, False, {}, bytes(24))._replace(**changes))


def decoded(content, name="Tensor"):
    # The parts of an extension are written like the items of a tuple.
    encoding = b"\x01x\x0cnoria.object" + encode((name, content, FORM, []))[2:]
    return decode_output(OUTPUT_MAGIC + b"V" + encoding, code=[], imports=(), sourced=(), trusts=False)
