"""What `test_hostile_results.py` shares with other tests."""

from noria.functions.results.decode import decode_result
from noria.work.guest.container import OUTPUT_MAGIC
from noria.work.guest.encoder import Encoder
from noria.work.science_guest import codec

HUGE = range(10**15)


class Form:
    def __init__(self, *parts):
        self.parts = parts


class Writer(Encoder):
    """Writes any form, valid or not."""

    def __init__(self):
        super().__init__()
        self.forms = []

    def other(self, value):
        if codec.is_scalar(value):
            codec.write_scalar(self, value)
        elif codec.is_plain_array(value):
            codec.write_array(self, value, self.byte_array)
        elif form := value.parts if type(value) is Form else codec.form_of(value):
            self.forms.append(form)
            self.out += b"X" + bytes([len(form)])
            self.items(form)
        else:
            super().other(value)


def item(value):
    return Writer().encode(value, "")[1:]


def result(data, classes=None):
    return decode_result(OUTPUT_MAGIC + b"V\x01" + data, classes or {})
