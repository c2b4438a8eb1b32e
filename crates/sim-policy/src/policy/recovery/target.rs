//! The new file system of a recovery. Each step of a call can fail or kill the process. Before each step, an
//! intruder can change the file system.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::catalog::CatalogEntry;
use coordinatool_policy_core::file::{Attributes, Entry, FileType};
use coordinatool_policy_core::paths;
use coordinatool_policy_core::ports::{
    Creation, DefaultLayouts, DirectoryInfo, Error, Result, Target, TargetDirectory,
};
use coordinatool_sim_common::rng::Rng;

pub const ROOT: usize = 0;
/// No file of the lost file system has this owner.
const INTRUDER: u32 = 666;
/// No file of the lost file system has this mtime.
const NOW: Timestamp = Timestamp(i64::MAX);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// A directory or a file without data that still lacks its attributes.
    Unfinished,
    Placeholder,
    Finished,
    OfIntruder,
}

#[derive(Debug)]
pub struct Node {
    pub state: State,
    pub attributes: Attributes,
    pub children: BTreeMap<Vec<u8>, usize>,
}

pub struct Disk {
    /// Deleted nodes stay, but have no name.
    pub nodes: Vec<Node>,
    pub rng: Rng,
    /// One step in this many ends the process. `None` after the faults have stopped.
    pub kill_odds: Option<u64>,
    pub has_errors: bool,
    /// The paths in the new file system at which an intruder may create something. Empty if the run has no
    /// intruder.
    pub intruder_paths: Vec<Vec<u8>>,
    pub is_killed: bool,
    /// The recovery has changed a directory of the intruder.
    pub has_served_intruder: bool,
}

/// Returns the FID of a node. The new file system uses the same FID numbers as the lost one.
fn fid_of(node: usize) -> Fid {
    Fid::new(1, node as u32 + 1, 0)
}

fn node_of(fid: Fid) -> usize {
    fid.oid as usize - 1
}

impl Disk {
    pub fn new(rng: Rng) -> Self {
        let mut disk = Self {
            nodes: Vec::new(),
            rng,
            kill_odds: None,
            has_errors: false,
            intruder_paths: Vec::new(),
            is_killed: false,
            has_served_intruder: false,
        };
        disk.add(State::Finished, FileType::Directory);
        disk
    }

    /// Returns the node at `path`, without following symbolic links.
    pub fn resolve(&self, path: &[u8]) -> Option<usize> {
        let mut names = path.split(|byte| *byte == b'/').filter(|name| !name.is_empty());
        names.try_fold(ROOT, |directory, name| self.nodes[directory].children.get(name).copied())
    }

    fn add(&mut self, state: State, file_type: FileType) -> usize {
        let attributes = Attributes { file_type, mtime: NOW, ..Attributes::default() };
        self.nodes.push(Node { state, attributes, children: BTreeMap::new() });
        self.nodes.len() - 1
    }

    fn is_directory(&self, node: usize) -> bool {
        self.nodes[node].attributes.file_type == FileType::Directory
    }

    /// Lets the intruder create a directory or a symbolic link at a random path, replacing whatever is there.
    fn intrude(&mut self) {
        let Some(path) = self.rng.pick(&self.intruder_paths).cloned() else { return };
        let (parent, name) = paths::split(&path);
        let Some(parent) = self.resolve(parent).filter(|parent| self.is_directory(*parent)) else { return };
        if self.nodes[parent].state == State::Unfinished {
            return;
        }

        let file_type = if self.rng.one_in(3) { FileType::Symlink } else { FileType::Directory };
        let node = self.add(State::OfIntruder, file_type);
        self.nodes[node].attributes.uid = INTRUDER;
        self.nodes[parent].children.insert(name.to_vec(), node);
    }
}

pub struct NewFileSystem(pub RefCell<Disk>);

impl NewFileSystem {
    /// Begins a step that takes effect as a whole.
    pub fn step(&self) -> Result<RefMut<'_, Disk>> {
        let mut disk = self.0.borrow_mut();
        if let Some(odds) = disk.kill_odds {
            disk.is_killed |= disk.rng.one_in(odds);
            if disk.rng.one_in(20) {
                disk.intrude();
            }
            if disk.has_errors && disk.rng.one_in(odds) {
                return Err(Error::Lustre("I/O error".to_owned()));
            }
        }
        if disk.is_killed { Err(Error::Lustre("the process has died".to_owned())) } else { Ok(disk) }
    }
}

impl Target for NewFileSystem {
    fn open_path(&self, path: &[u8]) -> Result<Option<Box<dyn TargetDirectory + '_>>> {
        let disk = self.step()?;
        let Some(node) = disk.resolve(path).filter(|node| disk.is_directory(*node)) else { return Ok(None) };
        Ok(Some(Box::new(OpenDirectory { file_system: self, node })))
    }
}

struct OpenDirectory<'a> {
    file_system: &'a NewFileSystem,
    node: usize,
}

fn info_of(disk: &Disk, node: usize) -> DirectoryInfo {
    let Node { state, attributes, .. } = &disk.nodes[node];
    DirectoryInfo {
        fid: fid_of(node),
        mdt: MdtIndex(node as u32 % 2),
        owner: attributes.uid,
        has_unfinished_mode: *state == State::Unfinished,
    }
}

impl OpenDirectory<'_> {
    /// Begins a step that changes this directory.
    fn change(&self) -> Result<RefMut<'_, Disk>> {
        let mut disk = self.file_system.step()?;
        disk.has_served_intruder |= disk.nodes[self.node].state == State::OfIntruder;
        Ok(disk)
    }

    fn child(&self, name: &[u8]) -> Result<Option<usize>> {
        Ok(self.file_system.step()?.nodes[self.node].children.get(name).copied())
    }

    /// Calls `node` to get a node, and adds that node to this directory as `name`. Returns `None` if the name
    /// exists.
    fn insert(&self, name: &[u8], node: impl FnOnce(&mut Disk) -> usize) -> Result<Option<usize>> {
        let mut disk = self.change()?;
        if disk.nodes[self.node].children.contains_key(name) {
            return Ok(None);
        }

        let node = node(&mut disk);
        let directory = &mut disk.nodes[self.node];
        directory.children.insert(name.to_vec(), node);
        directory.attributes.mtime = NOW;
        Ok(Some(node))
    }

    /// Sets the owner, and then in a second step the other attributes.
    fn finish_node(&self, node: usize, attributes: &Attributes) -> Result<()> {
        self.change()?.nodes[node].attributes.uid = attributes.uid;
        self.import(node, attributes)
    }

    fn import(&self, node: usize, attributes: &Attributes) -> Result<()> {
        let node = &mut self.change()?.nodes[node];
        node.attributes = attributes.clone();
        node.state = State::Finished;
        Ok(())
    }
}

impl TargetDirectory for OpenDirectory<'_> {
    /// No simulated tool removes an origin, so a file without one has not been recovered.
    fn was_never_restored(&self, _fid: Fid) -> Result<bool> {
        Ok(false)
    }

    fn set_origin(&self, fid: Fid, _origin: &[u8]) -> Result<()> {
        unreachable!("{fid} has not lost its origin")
    }

    fn info(&self) -> DirectoryInfo {
        info_of(&self.file_system.0.borrow(), self.node)
    }

    fn entry(&self, name: &[u8]) -> Result<Option<Entry>> {
        let Some(node) = self.child(name)? else { return Ok(None) };
        let attributes = self.file_system.0.borrow().nodes[node].attributes.clone();
        Ok(Some(Entry { fid: fid_of(node), parent: fid_of(self.node), name: name.to_vec(), attributes }))
    }

    fn find_directory(&self, name: &[u8]) -> Result<Option<DirectoryInfo>> {
        let child = self.child(name)?;
        let disk = self.file_system.0.borrow();
        Ok(child.filter(|node| disk.is_directory(*node)).map(|node| info_of(&disk, node)))
    }

    fn create_directory(&self, name: &[u8], _: &CatalogEntry) -> Result<Option<DirectoryInfo>> {
        let node = self.insert(name, |disk| disk.add(State::Unfinished, FileType::Directory))?;
        Ok(node.map(|node| info_of(&self.file_system.0.borrow(), node)))
    }

    fn create(&self, name: &[u8], file: &CatalogEntry) -> Result<Creation> {
        match self.insert(name, |disk| disk.add(State::Unfinished, file.attributes.file_type))? {
            Some(node) => self.finish_node(node, &file.attributes).map(|()| Creation::Created),
            None => Ok(Creation::NameInUse),
        }
    }

    fn resume_creation(&self, name: &[u8], file: &CatalogEntry) -> Result<bool> {
        let Some(node) = self.child(name)? else { return Ok(false) };
        let is_interrupted = {
            let Node { state, attributes, .. } = &self.file_system.0.borrow().nodes[node];
            *state == State::Unfinished && attributes.file_type == file.attributes.file_type
        };
        if is_interrupted {
            self.finish_node(node, &file.attributes)?;
        }
        Ok(is_interrupted)
    }

    fn create_released(
        &self,
        name: &[u8],
        attributes: &Attributes,
        attach: &dyn Fn(Fid) -> Result<()>,
    ) -> Result<Creation> {
        let Some(node) = self.insert(name, |disk| disk.add(State::Placeholder, FileType::File))? else {
            return Ok(Creation::NameInUse);
        };
        attach(fid_of(node))?;
        self.import(node, attributes).map(|()| Creation::Created)
    }

    fn discard_placeholders(&self) -> Result<()> {
        let mut disk = self.change()?;
        let mut children = std::mem::take(&mut disk.nodes[self.node].children);
        children.retain(|_, child| disk.nodes[*child].state != State::Placeholder);
        disk.nodes[self.node].children = children;
        Ok(())
    }

    fn link(&self, fid: Fid, name: &[u8]) -> Result<Creation> {
        let is_linked =
            self.insert(name, |_| node_of(fid))?.is_some() || self.child(name)? == Some(node_of(fid));
        Ok(if is_linked { Creation::Created } else { Creation::NameInUse })
    }

    fn make_unfinished_if_empty(&self) -> Result<bool> {
        let directory = &mut self.change()?.nodes[self.node];
        if directory.children.is_empty() {
            directory.state = State::Unfinished;
        }
        Ok(directory.children.is_empty())
    }

    fn has_access_of(&self, wanted: &Attributes) -> Result<bool> {
        let found = &self.file_system.step()?.nodes[self.node].attributes;
        Ok((found.uid, found.gid, found.permissions) == (wanted.uid, wanted.gid, wanted.permissions))
    }

    fn finish(&self, directory: &CatalogEntry) -> Result<DefaultLayouts> {
        self.finish_node(self.node, &directory.attributes).map(|()| DefaultLayouts::Applied)
    }
}
