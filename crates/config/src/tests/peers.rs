//! Advice and warnings about the addresses of a cluster.

use super::*;

fn file(listen: &str, rest: &str) -> String {
    format!(
        "[[limit]]\nname = 'a'\nrate = '99/h'\n[cluster]\nname = 'edge'\n\
         tls = {{ ca = 'a', cert = 'b', key = 'c' }}\nlisten = '{listen}'\n{rest}\n"
    )
}

#[test]
fn an_invalid_address_gets_advice_that_suits_other_hosts() {
    for (listen, rest, words) in [
        (":7411", "", "write `0.0.0.0:7411`"),
        ("7411", "", "write `0.0.0.0:7411`"),
        ("edge-1:7411", "", "write `0.0.0.0:7411`"),
        ("2001:db8::7", "", "`[::]:7401`"),
        ("0.0.0.0:7401", "advertise = ':7411'", "such as `192.0.2.7:7411`"),
    ] {
        let error = refused(&file(listen, &format!("peers = 'b:7401'\n{rest}"))).to_string();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn warns_of_addresses_that_keep_the_members_apart() {
    for (listen, rest, words) in [
        ("127.0.0.1:7401", "peers = ['127.0.0.1:7401', '192.0.2.2:7401']", "`0.0.0.0:7401`"),
        ("[::1]:7401", "peers = 'edge:7401'", "write `[::]:7401`"),
        ("0.0.0.0:7401", "peers = 'edge:7401'\nadvertise = '127.0.0.1:7401'", "drop it"),
        ("0.0.0.0:7401", "peers = '[2001:db8::2]:7401'", "write `[::]:7401`"),
        ("[2001:db8::1]:7401", "peers = '192.0.2.2:7401'", "write `0.0.0.0:7401`"),
        ("0.0.0.0:7401", "peers = ['a:7400', 'b:7400']", "`udp` in [listen]"),
        ("0.0.0.0:7401", "peers = 'edge:7480'", "`http` in [listen]"),
    ] {
        let warnings = accepted(&file(listen, rest)).warnings;
        assert!(matches!(&warnings[..], [only] if only.contains(words)), "{rest}: {warnings:?}");
    }
}

#[test]
fn addresses_that_can_work_get_no_warning() {
    for (listen, rest) in [
        ("127.0.0.1:7401", "peers = ['127.0.0.2:7401', 'localhost:7402']"),
        ("[::]:7401", "peers = '192.0.2.2:7401'"),
        ("192.0.2.1:7400", "peers = 'edge:7400'"),
        ("0.0.0.0:7401", "peers = 'edge:7400'\nadvertise = '192.0.2.1:7400'"),
        ("0.0.0.0:7401", "peers = ['a:7400', 'b:7401']"),
    ] {
        assert_eq!(accepted(&file(listen, rest)).warnings, Vec::<String>::new(), "{rest}");
    }
}
