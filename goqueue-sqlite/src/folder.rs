//! The folder of the file, and the file system that it is on.

use std::path::{Path, PathBuf};

/// Network file systems, with the numbers that Linux has for them. SQLite coordinates connections
/// through shared memory, so programs on different machines would overwrite each other's jobs.
const NETWORK: [(u32, &str); 7] = [
    (0x6969, "NFS"),
    (0x517b, "SMB"),
    (0xff53_4d42, "CIFS"),
    (0xfe53_4d42, "SMB2"),
    (0x5346_414f, "AFS"),
    (0x00c3_6400, "Ceph"),
    (0x0bd0_0bd0, "Lustre"),
];

/// Returns the folder of a file.
pub(crate) fn of(file: &Path) -> PathBuf {
    match file.parent() {
        Some(folder) if folder != Path::new("") => folder.into(),
        _ => ".".into(),
    }
}

/// Checks that the file can be in its folder.
///
/// # Errors
/// The problem, and how to fix it.
pub(crate) fn check(file: &Path) -> Result<(), (String, String)> {
    let folder = of(file);
    let name = folder.display();
    if !folder.is_dir() {
        let problem = format!("directory `{name}` does not exist");
        return Err((problem, format!("mkdir -p '{name}'")));
    }

    if file.is_dir() {
        let problem = format!("expected a file, got directory `{}`", file.display());
        return Err((problem, "add a file name to the URL".into()));
    }

    if let Some(system) = kind_of(&folder).and_then(network_name) {
        let problem =
            format!("`{name}` is on a network file system ({system}), where SQLite loses data");
        let fix = "use a local directory, or `redis://`, `mysql://` or `postgres://` to share jobs \
                   between machines";
        return Err((problem, fix.into()));
    }

    // SQLite opens a file without write permission for reading, and fails only when it writes.
    let unwritable = [&folder, file]
        .into_iter()
        .find(|path| path.exists() && !is_writable(path));
    if let Some(path) = unwritable {
        let name = path.display();
        let problem = format!("this user cannot write to `{name}`");
        return Err((problem, format!("run as its owner, or: chmod u+w '{name}'")));
    }

    Ok(())
}

fn network_name(kind: u32) -> Option<&'static str> {
    let known = NETWORK.iter().find(|(number, _)| *number == kind);
    known.map(|(_, name)| *name)
}

/// Returns the number of the file system. `None` if it is unknown.
#[cfg(target_os = "linux")]
fn kind_of(folder: &Path) -> Option<u32> {
    let found = nix::sys::statfs::statfs(folder).ok()?;
    // The type of the number differs between platforms, but all numbers have 32 bits.
    Some(found.filesystem_type().0 as u32)
}

/// Returns whether this user can write to a file, or create files in a directory.
#[cfg(target_os = "linux")]
fn is_writable(path: &Path) -> bool {
    use nix::unistd::{AccessFlags, access};

    access(path, AccessFlags::W_OK).is_ok()
}

#[cfg(not(target_os = "linux"))]
fn kind_of(_: &Path) -> Option<u32> {
    None
}

#[cfg(not(target_os = "linux"))]
fn is_writable(_: &Path) -> bool {
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_file_systems_are_recognized() {
        assert_eq!(network_name(0x6969), Some("NFS"));
        assert_eq!(network_name(0xff53_4d42), Some("CIFS"));

        // ext4, and the file system of containers.
        assert_eq!(network_name(0xef53), None);
        assert_eq!(network_name(0x794c_7630), None);
    }

    #[test]
    fn a_file_without_a_folder_is_in_the_working_directory() {
        assert_eq!(of(Path::new("jobs.db")), PathBuf::from("."));
        assert_eq!(of(Path::new("/jobs.db")), PathBuf::from("/"));
        assert!(check(Path::new("jobs.db")).is_ok());
    }
}
