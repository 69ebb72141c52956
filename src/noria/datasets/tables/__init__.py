"""Read the files of a data set into cells, in bounded memory.

The sample's checks and the disclosure check must understand any file that a script can read. They see each
table as a header and a stream of *blocks*, which are a few thousand rows of strings. A file's *layout* is its
format, packing, encoding and separator. A column's *form* is how it writes its values.

- `reading` unpacks a file, and recognises its format.
- `delimited` reads CSV and plain lines, `records` JSON and XML, and `typed` workbooks and databases.
- `table` defines the stream, and finds the header. `forms` infers each column's form.
- `formats` refuses the files that no script can read.

These readers guess the separator and the header from the content. Tables with noise must not
depend on such guesses, and use `noria.datasets.tabulation.rows` instead. A parser's error can quote a record,
so it is replaced by one that names only the file. Everything runs in the caller's thread.
"""
