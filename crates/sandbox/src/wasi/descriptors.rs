//! File descriptors: the three standard streams, the root directory at 3, and files that the program opens.

use super::errno::Errno;
use super::files::ROOT;
use super::folder::Handle;

/// The most descriptors that can be open at once.
pub const DESCRIPTORS_MAX: usize = 1024;

/// The descriptor of the root directory, the only preopened one.
pub(super) const PREOPENED: u32 = 3;

/// The target of an open descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Descriptor {
    /// The unit's input, a seekable file.
    Input { position: u64 },
    /// The unit's output, a stream.
    Output,
    /// The unit's log, a stream.
    Log,
    /// A file or directory of the file system.
    Node { index: usize, position: u64 },
    /// A file, directory or device of a unit with a folder. Such a unit has no `Node`.
    Folder(Handle),
}

/// The table of open descriptors. A new one gets the lowest free number, as POSIX requires.
#[derive(Clone, Debug)]
pub(super) struct Descriptors {
    open: Vec<Option<Descriptor>>,
}

impl Descriptors {
    pub(super) fn new() -> Self {
        let root = Descriptor::Node { index: ROOT, position: 0 };
        Self {
            open: vec![
                Some(Descriptor::Input { position: 0 }),
                Some(Descriptor::Output),
                Some(Descriptor::Log),
                Some(root),
            ],
        }
    }

    pub(super) fn any_opened(&self) -> bool {
        self.open.iter().skip(PREOPENED as usize + 1).any(Option::is_some)
    }

    pub(super) fn get(&self, number: u32) -> Result<Descriptor, Errno> {
        self.open.get(number as usize).copied().flatten().ok_or(Errno::BADF)
    }

    /// Sets the position of a descriptor that [`get`](Self::get) has already validated.
    pub(super) fn set_position(&mut self, number: u32, to: u64) {
        if let Some(Some(Descriptor::Input { position } | Descriptor::Node { position, .. })) =
            self.open.get_mut(number as usize)
        {
            *position = to;
        }
    }

    /// Changes the target of a number that has been open.
    pub(super) fn replace(&mut self, number: u32, descriptor: Descriptor) {
        self.open[number as usize] = Some(descriptor);
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Descriptor> {
        self.open.iter_mut().flatten()
    }

    pub(super) fn lowest_free(&self) -> Result<usize, Errno> {
        let number = self.open.iter().position(Option::is_none).unwrap_or(self.open.len());
        if number == DESCRIPTORS_MAX { Err(Errno::MFILE) } else { Ok(number) }
    }

    pub(super) fn insert(&mut self, descriptor: Descriptor) -> Result<u32, Errno> {
        let number = self.lowest_free()?;
        if number == self.open.len() {
            self.open.push(None);
        }
        self.open[number] = Some(descriptor);
        // At most DESCRIPTORS_MAX, so the number fits.
        Ok(number as u32)
    }

    pub(super) fn close(&mut self, number: u32) -> Result<(), Errno> {
        self.get(number)?;
        self.open[number as usize] = None;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_descriptor_gets_the_lowest_free_number_up_to_a_limit() {
        let mut table = Descriptors::new();
        let file = Descriptor::Node { index: 5, position: 0 };
        assert_eq!(table.insert(file), Ok(4));
        assert_eq!(table.close(1), Ok(()));
        assert_eq!(table.close(1), Err(Errno::BADF));
        assert_eq!(table.insert(file), Ok(1));
        for expected in 5..DESCRIPTORS_MAX as u32 {
            assert_eq!(table.insert(file), Ok(expected));
        }
        assert_eq!(table.insert(file), Err(Errno::MFILE));
        assert_eq!(table.get(u32::MAX), Err(Errno::BADF));
    }
}
