//! Finds the endpoints that applications may take a request's target for.
//!
//! Servlet containers drop `;parameters`, and other servers decode `%2F` before they route. Such a
//! path has one endpoint for each of them. The limiter's matcher knows the smaller differences, such
//! as letter case.

use limiter::internals::Ambiguity;
use smallvec::SmallVec;

use super::text::{decode_where, split_once};
use crate::path::{normal, path_of, split_word, with_normal_escapes};

/// Stands for a method that is not a word, which patterns could not tell from its path.
const OTHER_METHOD: &[u8] = b"OTHER";
/// The most spellings that the steps may make of a path. Each costs a search of the patterns.
const SPELLINGS_MAX: usize = 16;
/// A search costs more in a long path, so that gets only enough for one `;` and one `%2F`.
const LONG_PATH_SPELLINGS_MAX: usize = 6;
const LONG_PATH_BYTES: usize = 2_048;

/// The steps that change where segments end. A proxy and the application behind it can take any of
/// them, in any order.
const STEPS: [Step; 4] =
    [without_authority, without_parameters, with_decoded_delimiters, without_backslashes];
/// The steps of [`normal`]. Their order matters if the path has a segment `.`, because a dot that
/// stays can fill an `{id}`: a server that drops dots first takes `/./users/%2e` for `/users/.`.
const NORMAL_STEPS: [Step; 3] =
    [|path| without_segments(path, b"."), |path| without_segments(path, b""), with_normal_escapes];

type Step = fn(&[u8]) -> Vec<u8>;
pub(super) type Endpoints = SmallVec<[Vec<u8>; 1]>;

/// What applications may take the endpoint of a check for, if a gateway has made that of a path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spellings {
    /// The distinct endpoints, beginning with the most reduced one.
    pub endpoints: Vec<Vec<u8>>,
    /// Why an application may find yet another.
    pub ambiguity: Option<Ambiguity>,
}

impl Spellings {
    /// Returns `None` if `endpoint`, which is in its normal form, has no other spelling.
    #[inline]
    pub fn of(endpoint: &[u8]) -> Option<Self> {
        // Without an early exit, the compiler tests many bytes at once.
        let is_odd = endpoint.iter().fold(false, |odd, byte| odd | matches!(byte, b'%' | b';'));
        if is_odd { Self::of_odd(endpoint) } else { None }
    }

    /// Adds `endpoint`, unless it is there.
    pub fn add(&mut self, endpoint: Vec<u8>) {
        if !self.endpoints.contains(&endpoint) {
            self.endpoints.push(endpoint);
        }
    }

    fn of_odd(endpoint: &[u8]) -> Option<Self> {
        let (word, path @ [b'/', ..]) = split_word(endpoint) else { return None };
        let mut all = Self::default();
        let ambiguity = for_each_reading(path, |path| all.add([word, path].concat())).err();
        all.add(endpoint.to_vec());
        (all.endpoints.len() > 1 || ambiguity.is_some()).then_some(Self { ambiguity, ..all })
    }
}

/// Returns the distinct endpoints, beginning with the most reduced one. With an ambiguity, an
/// application may find yet another.
pub(super) fn endpoints(method: &[u8], target: &[u8]) -> (Endpoints, Option<Ambiguity>) {
    let is_word = !method.is_empty() && method.iter().all(u8::is_ascii_alphabetic);
    let method = if is_word { method } else { OTHER_METHOD };
    let mut endpoints = SmallVec::new();
    let add = |path: &[u8]| {
        let mut endpoint = [method, path].join(&b' ');
        endpoint[..method.len()].make_ascii_uppercase();
        if !endpoints.contains(&endpoint) {
            endpoints.push(endpoint);
        }
    };
    let path = path_in(target);
    let ambiguity = for_each_reading(path, add).err();
    // Only some applications end the target at a `#`, and no browser sends one.
    if target.contains(&b'#') || !matches!(path, b"*" | [b'/', ..]) {
        return (endpoints, Some(Ambiguity::Target));
    }
    (endpoints, ambiguity)
}

/// Visits the paths that servers can make of `path`. It visits the most reduced one first, and does
/// so even if it fails.
fn for_each_reading(path: &[u8], mut visit: impl FnMut(&[u8])) -> Result<(), Ambiguity> {
    // Almost all paths end here, without an allocation.
    let is_plain = !path.iter().any(|byte| matches!(byte, b'%' | b';' | b'\\'));
    if is_plain && *normal(path) == *path {
        visit(path);
        return Ok(());
    }
    let with_delimiters = |path: &[u8]| without_backslashes(&with_decoded_delimiters(path));
    visit(&normal(&without_parameters(&with_delimiters(&without_parameters(path)))));
    let mut steps = STEPS.to_vec();
    if has_dot_segment(&with_delimiters(path))? {
        steps.extend(NORMAL_STEPS);
    }
    for spelling in spellings(path, &steps)?.iter().rev() {
        visit(&normal(spelling));
        visit(spelling);
    }
    Ok(())
}

/// The text after the first `?` of `target`. If there is a `#`, a second reading ends there.
pub(super) fn queries_in(target: &[u8]) -> impl Iterator<Item = &[u8]> {
    let (cut, _) = split_once(target, b'#');
    let second = (cut.len() < target.len()).then_some(cut);
    std::iter::once(target).chain(second).map(|it| split_once(it, b'?').1)
}

/// The host of a target in absolute form, which outranks the header (RFC 9112, 3.2.2).
pub(super) fn host_in(target: &[u8]) -> Option<&[u8]> {
    let origin = &target[..target.len() - path_of(target)?.len()];
    origin.rsplit(|byte| matches!(byte, b'/' | b'@')).next().filter(|host| !host.is_empty())
}

pub(super) fn path_in(target: &[u8]) -> &[u8] {
    match split_once(path_of(target).unwrap_or(target), b'?').0 {
        [] => b"/",
        path => path,
    }
}

/// Whether `path`, whose delimiters are decoded, has a segment `.`. Fails if it has a worse one.
fn has_dot_segment(path: &[u8]) -> Result<bool, Ambiguity> {
    let decoded = decode_where(path, |byte| matches!(byte, b'.' | 0));
    let segments = || decoded.split(|byte| *byte == b'/');
    // The only use of these two is to get past a proxy's rules.
    if decoded.contains(&0) || segments().any(|it| it.starts_with(b"..;")) {
        return Err(Ambiguity::Target);
    }
    // What this removes depends on each earlier step of a server, so the result can be any path.
    if segments().any(|it| it == b"..") {
        return Err(Ambiguity::Path);
    }
    Ok(segments().any(|it| it == b"." || it.starts_with(b".;")))
}

/// All that any sequence of `steps` makes of `path`.
fn spellings(path: &[u8], steps: &[Step]) -> Result<Vec<Vec<u8>>, Ambiguity> {
    let spellings_max =
        if path.len() > LONG_PATH_BYTES { LONG_PATH_SPELLINGS_MAX } else { SPELLINGS_MAX };
    let mut known = vec![path.to_vec()];
    let mut next = 0;
    while next < known.len() {
        for step in steps {
            let successor = step(&known[next]);
            if !known.contains(&successor) {
                known.push(successor);
            }
        }
        if known.len() > spellings_max {
            return Err(Ambiguity::Path);
        }
        next += 1;
    }
    Ok(known)
}

/// Drops each segment that equals `unwanted`. The last one leaves a trailing slash.
fn without_segments(path: &[u8], unwanted: &[u8]) -> Vec<u8> {
    let mut segments = path.split(|byte| *byte == b'/').peekable();
    let mut kept = Vec::from_iter(segments.next());
    while let Some(segment) = segments.next() {
        if segment != unwanted {
            kept.push(segment);
        } else if segments.peek().is_none() {
            kept.push(b"");
        }
    }
    kept.join(&b'/')
}

/// An application that resolves the target as a relative URL reads `//host/login` as `/login`, and
/// `//a.css` as `/`. Only some of them end the host at a backslash, so that is a step of its own.
fn without_authority(path: &[u8]) -> Vec<u8> {
    let is_slash = |byte: &u8| *byte == b'/';
    let Some(host_at @ 2..) = path.iter().position(|byte| !is_slash(byte)) else {
        return path.to_vec();
    };
    let rest = path[host_at..].splitn(2, is_slash).nth(1).unwrap_or_default();
    [b"/", rest].concat()
}

fn without_parameters(path: &[u8]) -> Vec<u8> {
    let segments = path.split(|byte| *byte == b'/');
    segments.map(|segment| split_once(segment, b';').0).collect::<Vec<_>>().join(&b'/')
}

fn with_decoded_delimiters(path: &[u8]) -> Vec<u8> {
    decode_where(path, |byte| matches!(byte, b'/' | b';' | b'\\')).into_owned()
}

/// Windows and the URL standard take a backslash for a slash.
fn without_backslashes(path: &[u8]) -> Vec<u8> {
    path.iter().map(|byte| if *byte == b'\\' { b'/' } else { *byte }).collect()
}
