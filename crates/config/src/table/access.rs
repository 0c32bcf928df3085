//! `[[caller]]`, `[access]` and `[tls]`: who may use the listeners, and how they prove it.
//!
//! This module opens none of the files that they name.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use toml::Spanned;

use super::listen::{Listen, is_exposed, replace_node};
use crate::rights::{Right, Rights};
use crate::syntax::error::{Problems, quoted};
use crate::syntax::schema::{Schema, Setting, hash};
use crate::syntax::section::ConfigSection;
use crate::syntax::value::{NODE_NAME_BYTES_MAX, is_node_name};

/// The most callers in a file. The node polls the token file of each twice a second.
pub const CALLERS_MAX: usize = 1_024;

pub(crate) const CALLER: Schema<Caller> = Schema {
    title: "in [[caller]]",
    settings: &[
        Setting::plain("name", r#"name = "shop""#),
        Setting::plain("token_file", r#"token_file = "shop.token""#),
        Setting::plain("certificate", r#"certificate = "shop""#),
        Setting::plain("rights", r#"rights = ["check", "read"]"#),
    ],
    refused: &[("token", "a token does not belong in this file; name its own with `token_file`")],
};

pub(crate) const ACCESS: Schema<AccessConfig> = Schema {
    title: "in [access]",
    settings: &[
        Setting::reload("anonymous", r#"anonymous = ["check"]"#, |it| hash(&it.anonymous)),
        Setting::reload("open_udp", "open_udp = true", |it| hash(&it.has_open_udp)),
    ],
    refused: &[],
};

pub(crate) const TLS: Schema<Option<ListenerTlsFiles>> = Schema {
    title: "in [tls]",
    settings: &[
        Setting::reload("cert", r#"cert = "server.crt""#, |it| {
            hash(&it.as_ref().map(|it| &it.cert))
        }),
        Setting::reload("key", r#"key = "server.key""#, |it| hash(&it.as_ref().map(|it| &it.key))),
        Setting::reload("client_ca", r#"client_ca = "access-ca.crt""#, |it| {
            hash(&it.as_ref().and_then(|it| it.client_ca.as_ref()))
        }),
    ],
    refused: &[("ca", "the authority of the callers' certificates is `client_ca`")],
};

/// Who may use the listeners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessConfig {
    /// The callers, with distinct names.
    pub callers: Vec<Caller>,
    /// What a client may do without a credential.
    pub anonymous: Rights,
    /// Whether that is [`Rights::DEFAULT`] only because the file has neither a caller nor `anonymous`.
    pub is_open_by_default: bool,
    /// Whether the operator accepts that UDP needs no credential.
    pub has_open_udp: bool,
    /// The files of the listeners that serve TLS.
    pub tls: Option<ListenerTlsFiles>,
}

/// An application or gateway. It has at least one of the two credentials, and either suffices.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// Identifies it across reloads.
    pub name: String,
    /// The file with its tokens.
    pub token_file: Option<PathBuf>,
    /// A DNS name or URI that its client certificates have.
    pub certificate: Option<String>,
    /// What it may do.
    pub rights: Rights,
}

/// The PEM files of `[tls]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerTlsFiles {
    /// The node's certificate, followed by any intermediates.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The authorities of the callers' certificates. Without them, the node asks for none.
    pub client_ca: Option<PathBuf>,
}

impl AccessConfig {
    /// Says what the listener with this `setting` allows to other hosts without a credential, and
    /// how to close it.
    pub fn notice(&self, setting: &str, address: SocketAddr) -> Option<String> {
        let is_open = |right: &Right| match (setting, right) {
            ("metrics", _) => false,
            ("udp", right) => *right == Right::Check,
            (_, Right::Read) if setting != "http" => false,
            _ => self.anonymous.has(*right),
        };
        let deed = |right| match right {
            Right::Check => "spend the units of any key",
            Right::Refund => "lift any limit by refunds",
            Right::Read | Right::Operate => "read the status and the usage of any key",
        };
        let deeds: Vec<_> = Right::OF_CALLERS.into_iter().filter(is_open).map(deed).collect();
        let remedy = match setting {
            "udp" => "use `tcp` in [listen] instead, which takes credentials",
            "http" if self.callers.is_empty() => {
                "for Prometheus and probes, keep it on loopback and set `metrics` in [listen]; \
                 otherwise add a [[caller]] for every client, also those on this host"
            }
            _ if self.callers.is_empty() => {
                "add a [[caller]] for every client, also those on this host"
            }
            _ => "narrow `anonymous` in [access] once every client sends a credential",
        };
        (is_exposed(address) && !deeds.is_empty()).then(|| {
            format!(
                "`{setting}` listens on `{address}`, beyond this host, and answers any client, \
                 who can {}; {remedy}",
                deeds.join(", and ")
            )
        })
    }

    /// The notices about `listen`, and a warning about credentials that it cannot protect.
    pub(crate) fn warnings(&self, listen: &Listen) -> Vec<String> {
        let notices = all_ports(listen).filter_map(|(name, at)| self.notice(name, at));
        let mut warnings: Vec<_> = notices.collect();
        let has_tokens = self.callers.iter().any(|it| it.token_file.is_some());
        let is_clear = has_tokens && listen.plain_ports().any(|(_, at)| is_exposed(at));
        if listen.tls.ports().next().is_none() && (self.tls.is_some() || is_clear) {
            let text = "no listener serves TLS, so keys and tokens travel in clear; write an \
                        address in [listen] as `tls://ADDRESS`";
            warnings.push(text.to_owned());
        }
        warnings.extend(self.warning_of_useless_ports(listen));
        warnings
    }

    /// Says which listener the file opens to strangers without saying so, and what to write.
    fn missing_consent(&self, listen: &Listen) -> Option<String> {
        if self.is_open_by_default {
            // `metrics` exists to be scraped from other hosts, and takes no checks.
            let mut ports = all_ports(listen).filter(|(setting, _)| *setting != "metrics");
            let (setting, address) = ports.find(|(_, address)| is_exposed(*address))?;
            return Some(format!(
                "`{setting}` in [listen] is at `{address}`, beyond this host, and the file does not \
                 say who may use it; add a [[caller]] for every client, or let every client check \
                 and read with `anonymous = {}` in [access]",
                Rights::DEFAULT
            ));
        }
        if self.anonymous.has(Right::Check) || self.has_open_udp {
            return None;
        }
        let address = listen.udp.iter().find(|it| is_exposed(**it) || !self.callers.is_empty())?;
        Some(format!(
            "checks need a credential, but `udp` in [listen] takes them at `{address}` without \
             one; if clients use it, as the client libraries do by default, write \
             `open_udp = true` in [access], and otherwise `udp = false` in [listen]"
        ))
    }

    /// Names the TCP listeners at which no client can get the right to check.
    fn warning_of_useless_ports(&self, listen: &Listen) -> Option<String> {
        let may_check = |has_tls: bool| {
            let mut callers = self.callers.iter().filter(|it| it.rights.has(Right::Check));
            self.anonymous.has(Right::Check) || callers.any(|it| has_tls || it.token_file.is_some())
        };
        let plain = listen.plain_ports().filter(|_| !may_check(false));
        let ports = plain.chain(listen.tls.ports().filter(|_| !may_check(true)));
        let names: Vec<_> = ports
            .filter(|(name, _)| *name != "metrics")
            .map(|(name, at)| format!("`{name}` on `{at}`"))
            .collect();
        (!names.is_empty()).then(|| {
            format!(
                "nobody may check at {}, so a gateway that asks there may let every request pass; \
                 add `check` to `anonymous` in [access], or add a [[caller]] with a token",
                names.join(" or ")
            )
        })
    }
}

/// Each address of `listen`, with the name of its setting.
fn all_ports(listen: &Listen) -> impl Iterator<Item = (&'static str, SocketAddr)> {
    let udp = listen.udp.iter().map(|address| ("udp", *address));
    udp.chain(listen.plain_ports()).chain(listen.tls.ports())
}

/// Reads the three tables for `node`, and checks them against its listeners.
pub(crate) fn read_access(
    top: &mut ConfigSection<'_, '_>,
    place: (&Path, &str),
    listen: &Listen,
    problems: &mut Problems,
) -> AccessConfig {
    let tls = top.take_section("tls", &TLS, problems);
    let has_client_ca = tls.as_ref().is_some_and(|it| it.has("client_ca"));
    let tls = tls.and_then(|it| read_tls(it, place, problems));
    let mut callers = Vec::new();
    for section in top.take_sections("caller", &CALLER, problems).unwrap_or_default() {
        if callers.len() == CALLERS_MAX {
            let why = format!("there are more than {CALLERS_MAX} callers; let some share a table");
            problems.add(section.span(), why);
            break;
        }
        if let Some(span) = section.name_span("certificate").filter(|_| !has_client_ca) {
            problems.add(&span, "nothing verifies this certificate; write `client_ca` in [tls]");
        }
        callers.extend(read_caller(section, place, &callers, problems));
    }
    let (mut anonymous, mut has_open_udp) = (None, false);
    if let Some(mut section) = top.take_section("access", &ACCESS, problems) {
        anonymous = take_rights(&mut section, "anonymous", problems);
        has_open_udp = section.take_bool("open_udp", problems).is_some_and(Spanned::into_inner);
        section.finish(problems);
    }
    let is_open_by_default = anonymous.is_none() && !top.has("caller");
    let anonymous =
        anonymous.unwrap_or(if top.has("caller") { Rights::NONE } else { Rights::DEFAULT });

    if let Some((setting, address)) = listen.tls.ports().next().filter(|_| !top.has("tls")) {
        problems.add_about_file(format!(
            "`{setting}` in [listen] has `tls://{address}`, but no certificate; make one with \
             `rlnode cert server`, and write [tls] with `cert` and `key`"
        ));
    }
    let access = AccessConfig { callers, anonymous, is_open_by_default, has_open_udp, tls };
    if let Some(why) = access.missing_consent(listen) {
        problems.add_about_file(why);
    }
    access
}

fn read_tls(
    mut section: ConfigSection<'_, '_>,
    place: (&Path, &str),
    problems: &mut Problems,
) -> Option<ListenerTlsFiles> {
    let [cert, key, client_ca] =
        ["cert", "key", "client_ca"].map(|name| take_file(&mut section, name, place, problems));
    for name in ["cert", "key"].into_iter().filter(|name| !section.has(name)) {
        problems.add(section.span(), format!("`[tls]` lacks `{name}`; write `{name} = \"FILE\"`"));
    }
    section.finish(problems);
    Some(ListenerTlsFiles { cert: cert?, key: key?, client_ca })
}

fn read_caller(
    mut section: ConfigSection<'_, '_>,
    place: (&Path, &str),
    earlier: &[Caller],
    problems: &mut Problems,
) -> Option<Caller> {
    let parse_name = |name: &str| match quoted(name) {
        shown if !is_node_name(name) => Err(format!(
            "{shown} is not a valid name; use 1 to {NODE_NAME_BYTES_MAX} letters, digits, `.`, `_` \
             and `-`, beginning with a letter or digit"
        )),
        shown if earlier.iter().any(|it| it.name == name) => {
            Err(format!("two callers are named {shown}; rename one"))
        }
        _ => Ok(name.to_owned()),
    };
    let parse_certificate = |name: &str| {
        let is_plain = name.bytes().all(|it| it.is_ascii_graphic() && !b"*=".contains(&it));
        let is_file = [".crt", ".pem"].iter().any(|it| name.ends_with(it));
        (is_plain && !is_file && !name.is_empty()).then(|| name.to_owned()).ok_or_else(|| {
            format!("{} is no name in a certificate; write one whole DNS name or URI", quoted(name))
        })
    };
    let name = section.take_parsed("name", parse_name, problems);
    let token_file = take_file(&mut section, "token_file", place, problems);
    let certificate = section.take_parsed("certificate", parse_certificate, problems);
    let rights = take_rights(&mut section, "rights", problems);
    if !section.has("name") {
        problems.add(section.span(), "this caller has no name; write `name = \"NAME\"`");
    }
    if !section.has("token_file") && !section.has("certificate") {
        let why = "this caller has no credential; write `token_file` or `certificate`";
        problems.add(section.span(), why);
    }
    section.finish(problems);
    Some(Caller {
        name: name?.into_inner(),
        token_file,
        certificate: certificate.map(Spanned::into_inner),
        rights: rights.unwrap_or(Rights::NONE.with(Right::Check)),
    })
}

/// Takes a path, which may be relative to `folder` and contain the name of the `node`.
pub(super) fn take_file(
    section: &mut ConfigSection<'_, '_>,
    name: &'static str,
    (folder, node): (&Path, &str),
    problems: &mut Problems,
) -> Option<PathBuf> {
    let parse = |text: &str| match replace_node(text, node)? {
        path if path.is_empty() => Err(format!("`{name}` is empty; name a file")),
        path => Ok(folder.join(path)),
    };
    section.take_parsed(name, parse, problems).map(Spanned::into_inner)
}

fn take_rights(
    section: &mut ConfigSection<'_, '_>,
    name: &'static str,
    problems: &mut Problems,
) -> Option<Rights> {
    let mut rights = Rights::NONE;
    if section.take(name)?.get_ref().as_array().is_some_and(|it| it.is_empty()) {
        return Some(rights);
    }
    for word in section.take_strings(name, problems)? {
        match Right::OF_CALLERS.into_iter().find(|it| it.as_str() == *word.get_ref()) {
            Some(right) => rights = rights.with(right),
            None => problems.add(
                &word.span(),
                format!(
                    "unknown right {}; write `check`, `refund` or `read`",
                    quoted(word.get_ref())
                ),
            ),
        }
    }
    Some(if rights.has(Right::Refund) { rights.with(Right::Check) } else { rights })
}
