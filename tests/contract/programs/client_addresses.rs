//! A program that shows where it looks for its node: everything of `client::address`.

use std::collections::HashSet;
use std::ffi::OsString;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use client::internals::{
    DEFAULT_UDP_PORT, Environment, SEQPACKET_SUFFIX, SOCKET_FILE_NAME, SOCKET_PATH_BYTES_MAX,
    default_socket_path, is_private_folder, private_folder, service_folder, socket_folders,
};
use client::{Address, AddressError};

use crate::promise::Promises;

/// What users lose if it fails.
const LOSS: &str = "programs that show or choose where their node is";

fn environment(temporary_directory: &Path) -> Environment {
    Environment {
        address: None,
        runtime_directory: Some(OsString::from("/run/rlnode:/run/other")),
        xdg_runtime_dir: Some(OsString::from("/run/user/7")),
        temporary_directory: temporary_directory.to_owned(),
        user_id: 7,
    }
}

#[test]
fn addresses_are_read_and_written_as_they_were() {
    let _promise = Promises::new(LOSS);
    let udp = |host: &str, port| Address::Udp { host: host.to_owned(), port };
    let cases = [
        ("127.0.0.1:7400", udp("127.0.0.1", 7400), "udp://127.0.0.1:7400"),
        ("udp://edge-1.example:65535", udp("edge-1.example", 65_535), "udp://edge-1.example:65535"),
        ("[::1]:7400", udp("::1", 7400), "udp://[::1]:7400"),
        ("/run/rlnode.sock", Address::Stream("/run/rlnode.sock".into()), "unix:///run/rlnode.sock"),
        ("./x.sock", Address::Stream("./x.sock".into()), "unix://./x.sock"),
        ("unix:///run/x.seq", Address::Stream("/run/x.seq".into()), "unix:///run/x.seq"),
        ("/run/x.seq", Address::Seqpacket("/run/x.seq".into()), "seqpacket:///run/x.seq"),
        ("seqpacket:///run/x", Address::Seqpacket("/run/x".into()), "seqpacket:///run/x"),
    ];
    for (text, address, shown) in &cases {
        assert_eq!(text.parse::<Address>().as_ref(), Ok(address), "{text}");
        assert_eq!(address.to_string(), *shown);
    }
    let seen: HashSet<Address> = cases.iter().map(|(_, address, _)| address.clone()).collect();
    assert_eq!(seen.len(), cases.len());
    let error: Result<Address, AddressError> = "localhost".parse();
    let error: Box<dyn std::error::Error + Send + Sync> = error.expect_err("no port").into();
    assert!(error.to_string().contains("`localhost`"), "{error}");
}

#[test]
fn nodes_are_looked_for_where_they_were() {
    let _promise = Promises::new(LOSS);
    let temporary = tempfile::tempdir().expect("a folder");
    let mut environment = environment(temporary.path());
    assert_eq!(Environment::default().address, None);
    let private = temporary.path().join("rlnode-7");
    assert_eq!(private_folder(&environment), private);
    assert_eq!(service_folder(&environment), Some(PathBuf::from("/run/rlnode")));
    let folders = [PathBuf::from("/run/rlnode"), "/run/user/7/rlnode".into(), private.clone()];
    assert_eq!(socket_folders(&environment), folders);
    assert_eq!(default_socket_path(&environment), Path::new("/run/rlnode/rlnode.sock"));
    let defaults: Vec<_> = Address::defaults(&environment).iter().map(Address::to_string).collect();
    let of = |folder: &Path| format!("unix://{}", folder.join(SOCKET_FILE_NAME).display());
    let mut expected: Vec<_> = folders.iter().map(|folder| of(folder)).collect();
    expected.push(format!("udp://127.0.0.1:{DEFAULT_UDP_PORT}"));
    assert_eq!(defaults, expected);

    let chosen = |explicit, environment: &Environment| {
        Address::choose(explicit, environment).map(|address| address.to_string())
    };
    environment.address = Some("10.0.0.1:1".to_owned());
    assert_eq!(chosen(Some("10.0.0.2:2"), &environment).as_deref(), Ok("udp://10.0.0.2:2"));
    assert_eq!(chosen(None, &environment).as_deref(), Ok("udp://10.0.0.1:1"));

    std::fs::DirBuilder::new().mode(0o700).create(&private).expect("a folder in our own");
    let owner =
        std::os::unix::fs::MetadataExt::uid(&std::fs::metadata(&private).expect("it is there"));
    assert!(is_private_folder(&private, owner).expect("it is there"));
    std::fs::set_permissions(&private, PermissionsExt::from_mode(0o755)).expect("it is ours");
    assert!(!is_private_folder(&private, owner).expect("it is there"));
    let constants = (DEFAULT_UDP_PORT, SOCKET_FILE_NAME, SEQPACKET_SUFFIX, SOCKET_PATH_BYTES_MAX);
    assert_eq!(constants, (7400, "rlnode.sock", ".seq", 107));
}
