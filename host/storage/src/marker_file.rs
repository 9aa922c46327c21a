//! Small text files beside the databases, such as the reason why the node must not use them.

use std::io;

use super::disk::Disk;

/// Longer texts are cut.
const BYTES_MAX: u64 = 16 << 10;

/// Writes a marker file, and returns when it is durable. Replaces an existing one.
///
/// # Errors
/// Any I/O error.
pub fn write(disk: &dyn Disk, name: &str, text: &str) -> io::Result<()> {
    let new = format!("{name}.new");
    let mut file = disk.create(&new)?;
    file.append(text.as_bytes())?;
    file.sync()?;
    disk.rename(&new, name)
}

/// Reads a marker file.
///
/// # Errors
/// Any I/O error.
pub fn read(disk: &dyn Disk, name: &str) -> io::Result<Option<String>> {
    if !disk.exists(name)? {
        return Ok(None);
    }
    let file = disk.open(name)?;
    let mut text = vec![0; file.length()?.min(BYTES_MAX) as usize];
    file.read_exact_at(0, &mut text)?;
    Ok(Some(String::from_utf8_lossy(&text).into_owned()))
}
