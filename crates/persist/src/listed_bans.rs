//! The file in which a node keeps the networks that its configuration bans, for a start that finds
//! their list blank. `crates/wire/storage-format.md` specifies it.

use limiter::Subject;

/// The magic, and the version in 4 bytes.
const FILE_HEAD: &[u8] = b"RLNB\x01\0\0\0";

/// Returns the file for the networks among `banned`, or `None` if there are none.
pub fn to_file(banned: &[Subject]) -> Option<Vec<u8>> {
    let mut file = FILE_HEAD.to_vec();
    for subject in banned {
        if let Subject::Network(network) = subject {
            file.extend(format!("{network}\n").bytes());
        }
    }
    if file.len() == FILE_HEAD.len() {
        return None;
    }
    file.extend(crc32fast::hash(&file).to_le_bytes());
    Some(file)
}

/// Returns the networks in `file`, or `None` if it is damaged or of a newer format. No part of such a
/// file is safe to use: `192.0.0.0/24` without its last digit bans a quarter of all addresses.
pub fn from_file(file: &[u8]) -> Option<Vec<Subject>> {
    let (content, checksum) = file.split_last_chunk()?;
    if crc32fast::hash(content) != u32::from_le_bytes(*checksum) {
        return None;
    }
    let text = str::from_utf8(content.strip_prefix(FILE_HEAD)?).ok()?;
    text.lines().map(|line| line.parse().ok().map(Subject::Network)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn networks() -> Vec<Subject> {
        let texts = ["192.0.0.0/24", "192.0.2.7", "2001:db8::/32"];
        texts.map(|it| Subject::Network(it.parse().unwrap())).into()
    }

    #[test]
    fn the_file_has_the_networks_and_no_key() {
        let key = vec![Subject::Key(b"secret".to_vec())];
        assert_eq!(to_file(&key), None);
        let file = to_file(&[key, networks()].concat()).unwrap();
        assert_eq!(from_file(&file), Some(networks()));
        assert_eq!(Some(file), to_file(&networks()));
    }

    #[test]
    fn a_damaged_file_bans_nobody() {
        let file = to_file(&networks()).unwrap();
        for at in 0..file.len() {
            let mut damaged = file.clone();
            damaged[at] ^= 1;
            assert_eq!(from_file(&damaged), None);
            assert_eq!(from_file(&file[..at]), None);
        }
    }
}
