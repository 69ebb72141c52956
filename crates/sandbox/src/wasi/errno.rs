//! The error numbers of WASI preview 1 that this host returns.

/// A WASI error number; `SUCCESS` is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Errno(u16);

impl Errno {
    /// No error.
    pub const SUCCESS: Self = Self(0);
    /// The descriptor is not open, or not open for this operation.
    pub const BADF: Self = Self(8);
    /// The directory cannot be removed or renamed.
    pub const BUSY: Self = Self(10);
    /// The file already exists.
    pub const EXIST: Self = Self(20);
    /// A pointer outside the guest's memory.
    pub const FAULT: Self = Self(21);
    /// A new name that is not UTF-8.
    pub const ILSEQ: Self = Self(25);
    /// Invalid argument.
    pub const INVAL: Self = Self(28);
    /// A directory where a file is needed.
    pub const ISDIR: Self = Self(31);
    /// Too many symbolic links, or one that may not be followed.
    pub const LOOP: Self = Self(32);
    /// Too many open descriptors.
    pub const MFILE: Self = Self(33);
    /// A path or name that is too long.
    pub const NAMETOOLONG: Self = Self(37);
    /// No such file or directory.
    pub const NOENT: Self = Self(44);
    /// No room for more bytes or entries.
    pub const NOSPC: Self = Self(51);
    /// The host does not implement the function.
    pub const NOSYS: Self = Self(52);
    /// A file where a directory is needed.
    pub const NOTDIR: Self = Self(54);
    /// The directory has entries.
    pub const NOTEMPTY: Self = Self(55);
    /// The object does not support the operation.
    pub const NOTSUP: Self = Self(58);
    /// A value that does not fit its type.
    pub const OVERFLOW: Self = Self(61);
    /// A hard link to a directory.
    pub const PERM: Self = Self(63);
    /// The file system is read-only.
    pub const ROFS: Self = Self(69);
    /// The stream is not seekable.
    pub const SPIPE: Self = Self(70);
    /// A hard link to another file system.
    pub const XDEV: Self = Self(75);
    /// The path is absolute or escapes the root directory.
    pub const NOTCAPABLE: Self = Self(76);

    /// The number, as the guest receives it.
    #[must_use]
    pub fn number(self) -> u16 {
        self.0
    }
}
