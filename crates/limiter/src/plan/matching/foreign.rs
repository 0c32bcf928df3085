//! Patterns as other routers and gateways write them: `/users/:id`, `~ ^/users/`, `GET,POST /users`.
//!
//! Here they match nothing, or something else. `/v1/models:predict`, `/$count` and `GET:/users` are endpoints, and
//! no such patterns. Nothing is matched here.

/// What the endpoint of another tool is here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Foreign {
    /// This pattern, or the nearest that there is: a prefix, which ends before the first `{name}`.
    Pattern(String),
    /// This path, with several methods.
    Methods(String),
}

/// What a segment of a path means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Segment<'a> {
    /// What it says here.
    Own,
    /// This text.
    Text(&'a str),
    /// Any segment, by this name.
    Any(&'a str),
    /// All that follows.
    Rest,
}

/// Marks of a regular expression that no path has.
const REGEX_MARKS: [&str; 11] =
    ["(.*)", "(.+)", "(?:", "(?<", "(?P<", "[0-9", "[a-z", "[A-Z", r"\d+", r"\d{", r"\w+"];
/// The name of a segment that has none.
const UNNAMED: &str = "name";
/// What stands for every method in other tools, in any case.
const EVERY_METHOD: [&str; 2] = ["ANY", "ALL"];

/// What `text` is here; none: it is no pattern of another tool.
pub(super) fn translate(text: &str) -> Option<Foreign> {
    let (head, path) = split(text)?;
    if path.contains(char::is_whitespace) {
        return None;
    }
    let head = head.trim();
    let here = match head {
        "^~" => prefix(&from_route(path)),
        "~" | "~*" => from_regex(path),
        _ if path.starts_with('^') => from_regex(path),
        _ => from_route(path),
    };
    let is_method = |it: &str| it.bytes().all(|byte| byte.is_ascii_alphabetic());
    let is_every_method =
        |it: &str| EVERY_METHOD.iter().any(|every| it.eq_ignore_ascii_case(every));
    let here = match head {
        "" | "*" | "=" | "~" | "~*" | "^~" => here,
        method if is_every_method(method) => here,
        method if is_method(method) => format!("{} {here}", method.to_ascii_uppercase()),
        methods if methods.split([',', '|', ' ']).all(is_method) => {
            return Some(Foreign::Methods(here));
        }
        _ => return None,
    };
    (here != text).then_some(Foreign::Pattern(here))
}

/// Whether `text` matches only a client that sends the pattern itself: it has a variable such as `:id` or `<id>`, or
/// a regular expression. Others match real requests: `{id:int}` any segment, `/app/[id]/*` the files of that folder.
pub(super) fn is_unmistakable(text: &str) -> bool {
    split(text).is_some_and(|(_, path)| {
        path.starts_with('^') || path.split('/').any(|segment| of_routers(segment, false).is_some())
    })
}

/// What stands before the path, and the path; none: there is no path.
fn split(text: &str) -> Option<(&str, &str)> {
    // Kong: `~/users/[0-9]+`. An application may have an endpoint `~/notes`.
    let is_regex = |path: &str| {
        let mut marks = REGEX_MARKS.iter().chain(&[".*", ".+"]);
        path.starts_with('/') && (path.ends_with('$') || marks.any(|mark| path.contains(mark)))
    };
    if text.strip_prefix('~').is_some_and(is_regex) {
        return Some(text.split_at(1));
    }
    let is_start = |at: &usize| {
        let (before, from) = text.split_at(*at);
        let is_path = from.starts_with('/') || from.starts_with("^/") || from == "*";
        is_path && (before.is_empty() || before.ends_with(' '))
    };
    let start = text.match_indices(['/', '^', '*']).map(|(at, _)| at).find(is_start)?;
    Some(text.split_at(start))
}

/// The pattern of a path of segments. One that says nothing foreign is given back.
fn from_route(path: &str) -> String {
    // The one slash that parts no segments: `{name:[^/]+}`.
    let plain = path.replace("[^/]", r"\w");
    let count = plain.split('/').count();
    let mut here = String::new();
    let mut is_foreign = false;
    for (at, segment) in (1..).zip(plain.split('/')) {
        let meant = meaning(segment, at == count);
        is_foreign |= meant != Segment::Own;
        match meant {
            Segment::Own => here.push_str(segment),
            Segment::Text(text) => here.push_str(text),
            Segment::Any(name) => here.push_str(&format!("{{{name}}}")),
            Segment::Rest => return prefix(&here),
        }
        if at < count {
            here.push('/');
        }
    }
    match (is_foreign, here.contains('*')) {
        (false, _) => path.to_owned(),
        (true, true) => prefix(&here),
        (true, false) => here,
    }
}

/// The pattern of a regular expression that begins at the start of a path.
fn from_regex(text: &str) -> String {
    let text = text.trim_start_matches('^').replace("[^/]", r"\w");
    let closed = text.strip_suffix('$').map(|text| text.strip_suffix("/?").unwrap_or(text));
    let mut here = String::new();
    for (at, segment) in closed.unwrap_or(&text).split('/').enumerate() {
        if at > 0 {
            here.push('/');
        }
        let literal = segment.replace(r"\.", ".").replace(r"\-", "-");
        let is_literal = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~%".contains(&byte);
        if matches!(segment, ".*" | ".+" | "(.*)" | "(.+)") {
            return prefix(&here);
        } else if literal.bytes().all(is_literal) {
            here.push_str(&literal);
        } else {
            here.push_str(&format!("{{{UNNAMED}}}"));
        }
    }
    if closed.is_some() { here } else { prefix(&here) }
}

/// All that begins as `path` does, up to its first `{name}`: a prefix has none.
fn prefix(path: &str) -> String {
    let end = path.find(['{', '*']).unwrap_or(path.len());
    let start = path.split_at(end).0;
    // `/.*` would read as a regular expression.
    start.strip_suffix("/.").map_or_else(|| format!("{start}*"), |folder| format!("{folder}/*"))
}

fn meaning(segment: &str, is_last: bool) -> Segment<'_> {
    let within = |open, close| segment.strip_prefix(open)?.strip_suffix(close);
    if let Some(meant) = of_routers(segment, is_last) {
        return meant;
    }
    // Next.js: `[id]`, `[...rest]`, `[[...rest]]`. Files of its pages are in folders of these names.
    if within("[...", "]").or(within("[[...", "]]")).is_some_and(is_name) {
        return Segment::Rest;
    }
    if let Some(name) = within("[", "]").filter(|name| is_name(name)) {
        return Segment::Any(name);
    }
    match segment {
        "*" if is_last => Segment::Own,
        ".*" | ".+" if is_last => Segment::Rest,
        "*" | ".*" | ".+" => Segment::Any(UNNAMED),
        "{$}" if is_last => Segment::Text(""),
        _ => within("{", "}").map_or(Segment::Own, in_braces),
    }
}

/// What a segment means that only patterns have; none: a path may have it.
fn of_routers(segment: &str, is_last: bool) -> Option<Segment<'_>> {
    // Express, Rails, Sinatra: `:id`, `:id(\d+)`, `:rest*`.
    if let Some(named) = segment.strip_prefix(':').filter(|named| starts_with_name(named)) {
        let is_rest = named.ends_with(['*', '+']);
        return Some(if is_rest { Segment::Rest } else { Segment::Any(name_of(named)) });
    }
    if segment.strip_prefix('*').is_some_and(|rest| rest == "*" || is_name(rest)) {
        return Some(Segment::Rest);
    }
    // Flask and Django: `<id>`, `<int:id>`, `<path:rest>`.
    if let Some(inner) = segment.strip_prefix('<').and_then(|it| it.strip_suffix('>')) {
        let (kind, name) = inner.split_once(':').unwrap_or(("", inner));
        return Some(if kind == "path" { Segment::Rest } else { Segment::Any(name_of(name)) });
    }
    // In braces a regular expression says which segments: `{id:[0-9]+}`.
    let is_regex =
        !segment.starts_with('{') && REGEX_MARKS.iter().any(|mark| segment.contains(mark));
    let is_rest = is_last && matches!(segment, "(.*)" | "(.+)");
    is_regex.then_some(if is_rest { Segment::Rest } else { Segment::Any(UNNAMED) })
}

/// What `{inner}` means: `{id:[0-9]+}`, `{id?}`, `{rest...}`, `{*rest}`, `{rest:path}`, `{proxy+}`.
fn in_braces(inner: &str) -> Segment<'_> {
    let (name, kind) = inner.split_once(':').unwrap_or((inner, ""));
    let is_rest = name.starts_with('*')
        || ["...", "*", "+"].iter().any(|end| name.ends_with(end))
        || kind == "path"
        || [".*", ".+", "*"].iter().any(|start| kind.starts_with(start));
    if is_rest {
        Segment::Rest
    } else if name.len() < inner.len() || name.ends_with('?') {
        Segment::Any(name_of(name))
    } else {
        Segment::Own
    }
}

fn is_of_name(letter: char) -> bool {
    letter.is_alphanumeric() || matches!(letter, '_' | '-')
}

fn starts_with_name(text: &str) -> bool {
    text.starts_with(|letter: char| letter.is_alphabetic() || letter == '_')
}

fn is_name(text: &str) -> bool {
    starts_with_name(text) && text.chars().all(is_of_name)
}

/// The name that `text` begins with.
fn name_of(text: &str) -> &str {
    let end = text.find(|letter| !is_of_name(letter)).unwrap_or(text.len());
    if end == 0 { UNNAMED } else { text.split_at(end).0 }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::plan::matching::{Pattern, endpoint_elsewhere};

    #[test]
    fn patterns_of_other_tools_are_told_with_the_one_to_write() {
        for (text, here) in [
            ("GET /users/:id", "GET /users/{id}"),
            ("/users/:user_id/posts/:id", "/users/{user_id}/posts/{id}"),
            (r"/users/:id(\d+)", "/users/{id}"),
            ("/users/:id?", "/users/{id}"),
            ("/files/:path*", "/files/*"),
            ("/users/:id/*", "/users/*"),
            ("/users/:id/a*", "/users/*"),
            ("/users/<id>", "/users/{id}"),
            ("/users/<int:id>/posts", "/users/{id}/posts"),
            ("/files/<path:rest>", "/files/*"),
            ("/users/[id]", "/users/{id}"),
            ("/docs/[...slug]", "/docs/*"),
            ("/docs/[[...slug]]", "/docs/*"),
            ("/users/{id:[0-9]+}", "/users/{id}"),
            ("/users/{id:[^/]+}/posts", "/users/{id}/posts"),
            ("/users/{id:[0-9]{3}}", "/users/{id}"),
            ("/users/{id:int}", "/users/{id}"),
            ("/users/{id?}", "/users/{id}"),
            ("/files/{path...}", "/files/*"),
            ("/files/{*path}", "/files/*"),
            ("/files/{**path}", "/files/*"),
            ("/files/{path:path}", "/files/*"),
            ("/files/{path:.*}", "/files/*"),
            ("/{proxy+}", "/*"),
            ("/users/{$}", "/users/"),
            ("/users/{id}/{rest...}", "/users/*"),
            ("/api/**", "/api/*"),
            ("/api/**/users", "/api/*"),
            ("/files/*path", "/files/*"),
            ("/a/*/b", "/a/{name}/b"),
            ("/users/(.*)", "/users/*"),
            ("/users/(.*)/posts", "/users/{name}/posts"),
            (r"/users/\d+", "/users/{name}"),
            ("/v[0-9]+/users", "/{name}/users"),
            ("^/users/[0-9]+$", "/users/{name}"),
            ("^/users/([^/]+)/posts/?$", "/users/{name}/posts"),
            ("^/users$", "/users"),
            ("^/users/", "/users/*"),
            (r"^/v1\.0/(users|teams)/", "/v1.0/*"),
            ("^/users/.*$", "/users/*"),
            ("GET ^/users$", "GET /users"),
            ("~ ^/users/", "/users/*"),
            ("~* /users/", "/users/*"),
            ("^~ /static/", "/static/*"),
            ("= /login", "/login"),
            ("* /login", "/login"),
            ("get /login", "GET /login"),
            ("Post  /login", "POST /login"),
            (" /login", "/login"),
            ("ANY /users", "/users"),
            ("any /users/{id}", "/users/{id}"),
            ("All /users/{proxy+}", "/users/*"),
            ("ANY *", "*"),
            ("get *", "GET *"),
            ("/.*", "/*"),
            ("GET /api/.*", "GET /api/*"),
            ("/users/.+", "/users/*"),
            ("/users/.+/posts", "/users/{name}/posts"),
            ("~/users/[0-9]+", "/users/*"),
            (r"~/users/\d+$", "/users/{name}"),
            ("~/users/.*", "/users/*"),
        ] {
            assert_eq!(translate(text), Some(Foreign::Pattern(here.to_owned())), "{text}");
            assert!(Pattern::parse(here).is_ok(), "{here}");
        }
        for text in ["GET,POST /users/:id", "GET, POST /users/:id", "GET|POST /users/:id"] {
            assert_eq!(translate(text), Some(Foreign::Methods("/users/{id}".into())), "{text}");
        }
    }

    #[test]
    fn what_may_be_meant_as_it_stands_is_left_alone() {
        for text in [
            "POST /v1/models:predict",
            "/v1/:",
            "/hosts/::1",
            "/odata/$metadata",
            "/users/$id",
            "/.well-known/*",
            "/.w*",
            "/users/{$}/posts",
            "/users/{id}",
            "/users/{user-id}/{Post.id}",
            "/users/*",
            "*",
            "GET *",
            "GET:/users",
            "http://example.org/users",
            "/search?q=1",
            "/a/[0]",
            "/a(b)/c+d",
            r"/share\docs",
            "~/notes",
            "~/notes/*",
            "users/:id",
            "pkg.Service/Method",
            "login",
        ] {
            assert_eq!(translate(text), None, "{text}");
            assert!(Pattern::parse(text).is_ok(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn what_is_proposed_is_a_pattern(
            head in "|~|(get|GET|any|ALL|=|~|\\^~|\\*|GET,PUT) ",
            segments in proptest::collection::vec(
                "[a:]|:id|:a[*+?]|<(int|path):b>|\\[c\\]|\\[...d\\]|\\{e(:int|\\?|\\.\\.\\.)?\\}|\\*{0,2}|\\*f|\\(.\\*\\)|\\.[*+]|\\{\\$\\}|[0-9]\\+|\\^g\\$?",
                1..5,
            ),
            end in "\\$?|\\*",
        ) {
            let text = format!("{head}/{}{end}", segments.join("/"));
            let told = Pattern::parse(&text).err().unwrap_or_default();
            if let Some((_, proposal)) = told.split_once("another tool; write `") {
                let here = proposal.trim_end_matches('`');
                prop_assert!(Pattern::parse(here).is_ok(), "{} {}", text, here);
                prop_assert_eq!(endpoint_elsewhere(here), None, "{} {}", text, here);
            }
            if let Some(here) = endpoint_elsewhere(&text) {
                prop_assert!(Pattern::parse(&here).is_ok(), "{} {}", text, here);
                prop_assert_eq!(endpoint_elsewhere(&here), None, "{} {}", text, here);
            }
        }
    }
}
