//! Templates for the data directories of database servers.

use std::{
    fs,
    hash::{DefaultHasher, Hash, Hasher},
    path::Path,
    process::Command,
};

/// Fills `data` with a copy of what `create` made there for the first test with this server
/// program. Copying is much cheaper than creating. The copies are kept in `templates`.
pub fn from_template(templates: &Path, mut server: Command, data: &Path, create: impl FnOnce()) {
    let version = server
        .arg("--version")
        .output()
        .expect("the server is installed");
    let mut name = DefaultHasher::new();
    (server.get_program(), version.stdout).hash(&mut name);
    let dir = templates.join(format!("server-{:x}", name.finish()));
    fs::create_dir_all(&dir).unwrap();

    let copy = |from: &Path, to: &Path| {
        let copied = Command::new("cp").arg("-Rp").args([from, to]).status();
        assert!(copied.unwrap().success());
    };
    let template = dir.join("data");
    let partial = dir.join("partial");

    let lock = fs::File::create(dir.join("lock")).unwrap();
    lock.lock().unwrap();
    if template.exists() {
        drop(lock);
        return copy(&template, data);
    }

    create();
    // Copies and then renames, so that an interrupted test leaves no incomplete template.
    let _ = fs::remove_dir_all(&partial);
    copy(data, &partial);
    fs::rename(partial, template).unwrap();
}
