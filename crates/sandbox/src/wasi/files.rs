//! The read-only file system of a program: a tree of files in memory, shared by all its units.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::errno::Errno;
use super::tail::LogTail;
use crate::weights::Weights;

/// Maximum length of a path, in bytes.
pub const PATH_MAX: u32 = 4096;
/// Maximum length of a file name, in bytes.
pub const NAME_MAX: usize = 255;
/// Maximum number of files per program.
pub const FILES_MAX: usize = 65_536;

/// The root directory's index.
pub(super) const ROOT: usize = 0;

/// A file or directory. Its inode number is its index in [`Files`] plus one.
#[derive(Clone, Debug)]
pub(super) enum Node {
    File(Arc<[u8]>),
    Directory { parent: usize, entries: BTreeMap<Box<str>, usize> },
}

/// An immutable tree of files below `/`.
///
/// Inodes and listings depend only on names, never on the order in which files were given.
#[derive(Clone, Debug)]
pub struct Files {
    nodes: Vec<Node>,
    /// The one file that has no path: only `noria.model_step` reads it.
    pub(crate) weights: Option<Weights>,
    /// Receives a copy of stderr. The program cannot see it.
    pub(crate) tail: Option<Arc<LogTail>>,
}

/// An error while building a file system.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FilesError {
    /// A path that is empty, absolute, too long, or has an empty, `.`, `..` or overlong part.
    #[error("invalid file path {0:?}: use a relative path with components of 1 to 255 bytes, without `.` and `..`")]
    Path(String),
    /// A path that is given twice, or is both a file and a directory.
    #[error("{0:?} is given twice, or is both a file and a directory")]
    Duplicate(String),
    /// More files than [`FILES_MAX`].
    #[error("too many files: {0}, limit {FILES_MAX}; pack them into an archive")]
    TooMany(usize),
}

impl Default for Files {
    fn default() -> Self {
        Self { nodes: vec![Node::Directory { parent: ROOT, entries: BTreeMap::new() }], weights: None, tail: None }
    }
}

impl Files {
    /// Builds a tree from pairs of a path relative to the root (`lib/python.zip`) and file contents.
    ///
    /// # Errors
    /// [`FilesError`] if a path is invalid or duplicated, or if there are too many files.
    pub fn new(files: impl IntoIterator<Item = (String, Arc<[u8]>)>) -> Result<Self, FilesError> {
        let mut sorted = BTreeMap::new();
        for (count, (path, contents)) in files.into_iter().enumerate() {
            if count == FILES_MAX {
                return Err(FilesError::TooMany(count + 1));
            }
            if sorted.insert(path.clone(), contents).is_some() {
                return Err(FilesError::Duplicate(path));
            }
        }
        let mut tree = Self::default();
        for (path, contents) in sorted {
            tree.add(&path, contents)?;
        }
        Ok(tree)
    }

    fn add(&mut self, path: &str, contents: Arc<[u8]>) -> Result<(), FilesError> {
        if !is_relative_path(path) {
            return Err(FilesError::Path(path.to_owned()));
        }
        let (folders, name) = path.rsplit_once('/').unwrap_or(("", path));
        let mut directory = ROOT;
        for part in folders.split('/').filter(|part| !part.is_empty()) {
            let next = match self.entry(directory, part) {
                Some(next) => next,
                None => self.attach(directory, part, Node::Directory { parent: directory, entries: BTreeMap::new() }),
            };
            if matches!(self.nodes[next], Node::File(_)) {
                return Err(FilesError::Duplicate(path.to_owned()));
            }
            directory = next;
        }
        if self.entry(directory, name).is_some() {
            return Err(FilesError::Duplicate(path.to_owned()));
        }
        self.attach(directory, name, Node::File(contents));
        Ok(())
    }

    fn attach(&mut self, directory: usize, name: &str, node: Node) -> usize {
        let index = self.nodes.len();
        self.nodes.push(node);
        if let Node::Directory { entries, .. } = &mut self.nodes[directory] {
            entries.insert(name.into(), index);
        }
        index
    }

    fn entry(&self, directory: usize, name: &str) -> Option<usize> {
        match &self.nodes[directory] {
            Node::Directory { entries, .. } => entries.get(name).copied(),
            Node::File(_) => None,
        }
    }

    /// The number of files and directories below the root.
    pub(super) fn node_count(&self) -> usize {
        self.nodes.len() - 1
    }

    /// Returns a node. The index must come from this tree.
    pub(super) fn node(&self, index: usize) -> &Node {
        &self.nodes[index]
    }

    /// Resolves `path` relative to `directory`.
    ///
    /// # Errors
    /// `ENOENT`, `ENOTDIR`, `ENAMETOOLONG`, or `ENOTCAPABLE` for a path that is absolute or escapes the root.
    pub(super) fn resolve(&self, directory: usize, path: &[u8]) -> Result<usize, Errno> {
        check_path(path)?;
        let mut at = directory;
        for part in path.split(|byte| *byte == b'/') {
            // Every component needs a parent directory, including the empty one after a trailing slash.
            let Node::Directory { parent, .. } = self.node(at) else { return Err(Errno::NOTDIR) };
            at = match part {
                b"" | b"." => at,
                b".." if at == ROOT => return Err(Errno::NOTCAPABLE),
                b".." => *parent,
                name if name.len() > NAME_MAX => return Err(Errno::NAMETOOLONG),
                name => {
                    let name = std::str::from_utf8(name).map_err(|_| Errno::NOENT)?;
                    self.entry(at, name).ok_or(Errno::NOENT)?
                }
            };
        }
        Ok(at)
    }
}

/// Whether a file may have this path.
pub(super) fn is_relative_path(path: &str) -> bool {
    let part_is_good = |part: &str| !matches!(part, "" | "." | "..") && part.len() <= NAME_MAX && !part.contains('\0');
    path.len() <= PATH_MAX as usize && path.split('/').all(part_is_good)
}

/// Checks a guest's path before its parts are looked up.
pub(super) fn check_path(path: &[u8]) -> Result<(), Errno> {
    if path.is_empty() {
        return Err(Errno::NOENT);
    }
    if path.len() > PATH_MAX as usize {
        return Err(Errno::NAMETOOLONG);
    }
    if path.contains(&0) {
        return Err(Errno::INVAL);
    }
    if path[0] == b'/' {
        return Err(Errno::NOTCAPABLE);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(paths: &[&str]) -> Result<Files, FilesError> {
        Files::new(paths.iter().map(|path| ((*path).to_owned(), Arc::from(path.as_bytes()))))
    }

    #[test]
    fn paths_are_resolved_inside_the_root_only() {
        let files = tree(&["lib/a.zip", "lib/deep/b", "top"]).expect("valid paths");
        let lib = files.resolve(ROOT, b"lib").expect("a directory");
        let a = files.resolve(ROOT, b"lib/a.zip").expect("a file");
        assert!(matches!(files.node(a), Node::File(contents) if **contents == *b"lib/a.zip"));
        assert_eq!(files.resolve(lib, b"a.zip"), Ok(a));
        assert_eq!(files.resolve(lib, b"deep/../a.zip"), Ok(a));
        assert_eq!(files.resolve(lib, b"../lib//./a.zip"), Ok(a));
        assert_eq!(files.resolve(ROOT, b"lib/"), Ok(lib));
        assert_eq!(files.resolve(ROOT, b"."), Ok(ROOT));
        for (path, errno) in [
            (&b""[..], Errno::NOENT),
            (b"nothing", Errno::NOENT),
            (b"\xff", Errno::NOENT),
            (b"top/", Errno::NOTDIR),
            (b"top/x", Errno::NOTDIR),
            (b"/lib", Errno::NOTCAPABLE),
            (b"lib/../..", Errno::NOTCAPABLE),
            (b"..", Errno::NOTCAPABLE),
            (b"a\0b", Errno::INVAL),
            (&[b'x'; 256], Errno::NAMETOOLONG),
            (&[b'x'; 5000], Errno::NAMETOOLONG),
        ] {
            assert_eq!(files.resolve(ROOT, path), Err(errno), "{}", String::from_utf8_lossy(path));
        }
    }

    #[test]
    fn the_order_in_which_files_are_given_does_not_show() {
        let one = tree(&["b", "a/x", "a/y"]).expect("valid paths");
        let two = tree(&["a/y", "b", "a/x"]).expect("valid paths");
        for path in [&b"a"[..], b"a/x", b"a/y", b"b"] {
            assert_eq!(one.resolve(ROOT, path), two.resolve(ROOT, path));
        }
    }

    #[test]
    fn invalid_paths_are_rejected() {
        let overlong = "x".repeat(256);
        for path in ["", "/a", "a//b", "a/", "./a", "a/../b", "a\0", overlong.as_str()] {
            assert_eq!(tree(&[path]).err(), Some(FilesError::Path(path.to_owned())));
        }
        assert_eq!(tree(&["a", "a"]).err(), Some(FilesError::Duplicate("a".into())));
        assert_eq!(tree(&["a", "a/b"]).err(), Some(FilesError::Duplicate("a/b".into())));
        assert_eq!(tree(&["a-", "a/b", "a"]).err(), Some(FilesError::Duplicate("a/b".into())));
    }
}
