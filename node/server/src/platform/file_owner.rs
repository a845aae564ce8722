//! Keeps the owner of a folder in which root works, as under `sudo` or in a container. Only their owner can read the files of a node.
//!
//! On Linux, root creates files under the owner's id and keeps all its rights, so no crash leaves a file of root.
//! Invariant: only Clinch's own files change their owner, and no link is followed to them.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, openat, statat};
use rustix::process::geteuid;

/// The files and folders of a node, each also with [`EXTENSIONS`]. Its data directory may have others, such as root's certificates.
const OF_NODE: [&str; 13] = [
    "disk-test",
    "diverged",
    "layout",
    "lock",
    "log",
    "node.meta",
    "place",
    "region",
    "reserve",
    "snap",
    "state",
    "superseded",
    "views",
];

/// Those of the files of a node, without a number at their end.
const EXTENSIONS: [&str; 11] = [
    "a",
    "b",
    "bounds",
    "copy",
    "damaged-",
    "is-damaged",
    "new",
    "old",
    "reading",
    "redb",
    "tmp",
];

/// What Clinch keeps in a folder.
#[derive(Clone, Copy, PartialEq)]
enum Content {
    Local,
    LocalNode,
    Certificates,
    Data,
    /// All of it is Clinch's.
    Own,
}

impl Content {
    /// That of an entry, or `None` if Clinch writes none of this name.
    fn of(self, name: &str) -> Option<Self> {
        let is_own = match self {
            Self::Local if name == "certs" => return Some(Self::Certificates),
            Self::Local | Self::LocalNode if name == "data" => return Some(Self::Data),
            Self::Local => return (without_number(name) == "node-").then_some(Self::LocalNode),
            Self::LocalNode => matches!(name, "clinch.toml" | "node.log"),
            Self::Certificates => name.split_once('.').is_some_and(|(stem, extension)| {
                (matches!(stem, "ca" | "client-local") || without_number(stem) == "node-")
                    && matches!(extension, "key" | "new" | "pem")
            }),
            Self::Data => OF_NODE
                .iter()
                .filter_map(|own| name.strip_prefix(own))
                .any(|rest| {
                    let mut parts = rest.split('.');
                    parts.next() == Some("") && parts.all(|part| EXTENSIONS.contains(&without_number(part)))
                }),
            Self::Own => true,
        };
        is_own.then_some(Self::Own)
    }
}

fn without_number(name: &str) -> &str {
    name.trim_end_matches(|c: char| c.is_ascii_digit())
}

/// A kind of folder in which Clinch writes.
#[derive(Debug, Clone, Copy)]
pub enum Folder {
    /// The data directory of a node.
    Data,
    /// That of `clinch dev` or `clinch up`.
    Local,
}

/// The ids of a user and a group.
type Owner = (u32, u32);

impl Folder {
    /// The entry that shows whose the data are.
    fn marker(self) -> &'static str {
        match self {
            Self::Data => "node.meta",
            Self::Local => "certs",
        }
    }

    fn content(self) -> Content {
        match self {
            Self::Data => Content::Data,
            Self::Local => Content::Local,
        }
    }

    /// The user of the data, or else of the folder, if this process is root and that user is not.
    fn owner(self, dir: &File) -> Option<Owner> {
        let found = [
            statat(dir, self.marker(), AtFlags::SYMLINK_NOFOLLOW),
            rustix::fs::fstat(dir),
        ];
        let mut owners = found
            .into_iter()
            .flatten()
            .map(|found| (found.st_uid, found.st_gid));
        owners.find(|(user, _)| *user != 0 && geteuid().is_root())
    }

    /// Under root, makes this thread and those that it starts create all files for the owner of `dir`. A folder that does not exist yet
    /// gets the owner of its parent.
    pub fn create_files_for_owner(self, dir: &Path) {
        let of_parent = || {
            let parent = std::path::absolute(dir)
                .ok()?
                .ancestors()
                .find_map(|path| path.metadata().ok())?;
            (parent.uid() != 0 && geteuid().is_root()).then(|| (parent.uid(), parent.gid()))
        };
        if let Some(owner) = open_folder(dir).map_or_else(|_| of_parent(), |dir| self.owner(&dir)) {
            create_files_as(owner);
        }
    }

    /// Under root, gives the owner of `dir` the files that root has left in it.
    pub fn give_back(self, dir: &Path) {
        if let Ok(folder) = open_folder(dir)
            && let Some(owner) = self.owner(&folder)
            && let Err(error) = give(&folder, owner, self.content())
        {
            let user = owner.0;
            crate::warn!(%error, "root cannot give its files to user {user}: run `chown -R {user} {dir:?}` before that user starts a node");
        }
    }

    /// Explains why this process cannot read the data of another user.
    ///
    /// # Errors
    /// When it cannot.
    pub fn check_access(self, dir: &Path) -> anyhow::Result<()> {
        let (marker, user) = (dir.join(self.marker()), geteuid().as_raw());
        if File::open(&marker).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
            && let Ok(owner) = marker
                .metadata()
                .or_else(|_| dir.metadata())
                .map(|found| found.uid())
            && owner != user
        {
            anyhow::bail!(
                "its files belong to user {owner}, and user {user} cannot read them. Run this command with `sudo -u '#{owner}'`, or change \
                 the owner for good with `sudo chown -R {user} {dir:?}`"
            );
        }
        Ok(())
    }
}

fn open_folder(dir: &Path) -> io::Result<File> {
    Ok(rustix::fs::open(dir, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?.into())
}

/// Changes the owner of Clinch's entries of a folder, and returns whether it has no others. It goes by descriptors, because the owner can
/// change the paths.
fn give(dir: &File, owner: Owner, content: Content) -> io::Result<bool> {
    // In a folder that no node has opened, `log` or `state` belongs to another program.
    let has = |name: &str| statat(dir, name, AtFlags::SYMLINK_NOFOLLOW).is_ok();
    let is_unused = content == Content::Data && !has("layout") && !has("node.meta");
    let mut is_all_own = true;
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy();
        let is_plain = matches!(
            entry.file_type(),
            FileType::RegularFile | FileType::Directory | FileType::Unknown
        );
        if !is_plain || name == "." || name == ".." {
            continue;
        }
        let Some(inner) = content.of(&name).filter(|_| !is_unused) else {
            is_all_own = false;
            continue;
        };
        let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = match openat(dir, entry.file_name(), flags, Mode::empty()) {
            Err(rustix::io::Errno::NOENT | rustix::io::Errno::LOOP) => continue,
            file => File::from(file?),
        };
        let found = file.metadata()?;
        let is_own = match found.is_dir() {
            true => give(&file, owner, inner)?,
            false => inner == Content::Own,
        };
        if is_own && found.uid() == 0 && (found.is_dir() || found.is_file() && found.nlink() == 1) {
            std::os::unix::fs::fchown(&file, Some(owner.0), Some(owner.1))?;
        }
        is_all_own &= is_own;
    }
    Ok(is_all_own)
}

/// Sets the file system ids of this thread. Does nothing if root would lose access to its own files by that.
#[cfg(target_os = "linux")]
#[expect(
    unsafe_code,
    reason = "the standard library knows neither file system ids nor capabilities"
)]
fn create_files_as((user, group): Owner) {
    use rustix::process::{
        getpid, getppid, kill_process, parent_process_death_signal, set_parent_process_death_signal,
    };

    /// `CAP_DAC_OVERRIDE`, `CAP_FOWNER`, `CAP_SETGID` and `CAP_SETUID`.
    const NEEDED: u32 = 1 << 1 | 1 << 3 | 1 << 6 | 1 << 7;
    // Version 3, for this thread. The first word of the sets is the lower half of the effective one.
    let (mut header, mut sets) = ([0x2008_0522_u32, 0], [0_u32; 6]);
    // SAFETY: both arrays have the size and the alignment of the structures of that version.
    let mut capabilities = |call| unsafe {
        (libc::syscall(call, header.as_mut_ptr(), sets.as_mut_ptr()) == 0).then_some(sets[0])
    };
    if capabilities(libc::SYS_capget).is_none_or(|effective| effective & NEEDED != NEEDED)
        || capabilities(libc::SYS_capset).is_none()
    {
        return;
    }
    let (parent, signal) = (getppid(), parent_process_death_signal());
    // SAFETY: the calls take integers, and touch no memory.
    unsafe {
        libc::setfsgid(group);
        libc::setfsuid(user);
    }
    // The kernel has now cleared the capabilities for files, and the signal with which a node of `clinch up` follows its parent.
    capabilities(libc::SYS_capset);
    if let Ok(Some(signal)) = signal
        && set_parent_process_death_signal(Some(signal)).is_ok()
        && getppid() != parent
    {
        let _always_allowed = kill_process(getpid(), signal);
    }
}

/// Other systems have no such ids. There, files change their owner after their creation.
#[cfg(not(target_os = "linux"))]
fn create_files_as(_owner: Owner) {}
