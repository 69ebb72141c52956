"""A content-addressed store on disk, which the processes of one user share.

A *blob* is a byte string, such as a program, an input or an output, and its id is its hash. The store has a
quota, and stays within it by evicting the least recently used blobs. A *pin* protects a blob from that. Each
pin belongs to a named *holder*, such as a batch, and may have a *lease* after which it expires.

`store.BlobStore` is the interface. It combines two parts, and raises the errors of `errors`:

- `files` keeps one read-only file for each blob. The file's modification time is the blob's last use, so a
  read need not write to the index.
- `index` keeps the sizes and pins in SQLite. Its write lock is the lock of the whole store.

Invariants:

- A blob appears by one rename, so a killed writer never leaves half of one.
- Every read of a whole blob checks the hash. A file that fails is quarantined, and its pins remain.
- Files are added and removed only under the lock, but their data is synced before the lock is taken.
- The files are authoritative. A process that opens the store while no other has it open repairs the index.

Any thread may call the store. Its methods block, so an event loop calls them in another thread.
"""
