//! Translates the patterns of other routers and gateways for error messages and warnings.
//!
//! In rlnode, `/users/:id`, `~ ^/users/` and `GET,POST /users` would not match as intended. Real
//! endpoints such as `/v1/models:predict`, `/$count` and `GET:/users` stay untranslated.

/// The translation of another tool's pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Translation {
    /// The nearest pattern.
    Pattern(String),
    /// This path, with several methods.
    Methods(String),
}

/// The methods that the text before a path selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ForeignMethods<'a> {
    Every,
    /// This method, in any case.
    One(&'a str),
    Several,
}

/// The meaning of a path segment in other tools.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ForeignSegment<'a> {
    /// The same as in rlnode.
    Native,
    /// A literal.
    Text(&'a str),
    /// A named wildcard for one segment.
    Any(&'a str),
    /// The rest of the path.
    Rest,
}

/// Fragments that occur in regular expressions, but not in real paths.
const REGEX_MARKS: [&str; 11] =
    ["(.*)", "(.+)", "(?:", "(?<", "(?P<", "[0-9", "[a-z", "[A-Z", r"\d+", r"\d{", r"\w+"];
/// The placeholder for an unnamed wildcard.
const UNNAMED: &str = "name";
/// The case-insensitive method wildcards of other tools.
const EVERY_METHOD: [&str; 2] = ["ANY", "ALL"];

/// Returns `None` unless `text` is another tool's pattern.
///
/// Such a pattern is a path, and perhaps a *head* before it: methods as in `GET,POST /users`, or a
/// modifier of nginx's `location` as in `~ ^/users/`. The two are translated separately.
pub(super) fn translate(text: &str) -> Option<Translation> {
    let (head, path) = split(text)?;
    // The parser's own error explains a space in the path.
    if path.contains(char::is_whitespace) {
        return None;
    }
    let head = head.trim();
    let native_path = translate_path(head, path);
    let native = match methods_in(head)? {
        ForeignMethods::Every => native_path,
        ForeignMethods::One(method) => format!("{} {native_path}", method.to_ascii_uppercase()),
        // No single pattern has several methods.
        ForeignMethods::Several => return Some(Translation::Methods(native_path)),
    };
    // A text that translates to itself is one of rlnode's own patterns.
    if native == text {
        return None;
    }
    Some(Translation::Pattern(native))
}

/// Translates `path` as a prefix, a regular expression or a route. Its `head` may say which it is.
fn translate_path(head: &str, path: &str) -> String {
    match head {
        // In nginx, `^~` marks a prefix. `~` and `~*` mark a regular expression.
        "^~" => prefix(&from_route(path)),
        "~" | "~*" => from_regex(path),
        _ if path.starts_with('^') => from_regex(path),
        _ => from_route(path),
    }
}

/// Returns the methods that `head` selects. `None` means that it is no head of a known tool.
fn methods_in(head: &str) -> Option<ForeignMethods<'_>> {
    // The modifiers of nginx concern only the path.
    if matches!(head, "" | "=" | "~" | "~*" | "^~") {
        return Some(ForeignMethods::Every);
    }
    if head == "*" || EVERY_METHOD.iter().any(|every| head.eq_ignore_ascii_case(every)) {
        return Some(ForeignMethods::Every);
    }
    let has_only_letters = |word: &str| word.bytes().all(|byte| byte.is_ascii_alphabetic());
    if has_only_letters(head) {
        return Some(ForeignMethods::One(head));
    }
    // An empty word passes too, such as the one between the separators of `GET, POST`.
    head.split([',', '|', ' ']).all(has_only_letters).then_some(ForeignMethods::Several)
}

/// Whether `text` has a regular expression or a variable such as `:id` or `<id>`, and so matches no
/// real request. Other foreign patterns can: `{id:int}` matches any segment, and `/app/[id]/*` the
/// files of that folder.
pub(super) fn is_unmistakable(text: &str) -> bool {
    split(text).is_some_and(|(_, path)| {
        path.starts_with('^')
            || path.split('/').any(|segment| router_syntax(segment, false).is_some())
    })
}

/// Whether a `path` with a `*` has further signs of a regular expression.
pub(super) fn resembles_regex(path: &str) -> bool {
    path.ends_with('$') || [r"\", "^", "|", "]*", ")*", "*)"].iter().any(|it| path.contains(it))
}

/// Splits `text` at the start of its path, if it has one.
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

/// Translates a route segment by segment. A route without foreign syntax stays unchanged.
fn from_route(path: &str) -> String {
    // The slash in `{name:[^/]+}` does not separate segments.
    let plain = path.replace("[^/]", r"\w");
    let count = plain.split('/').count();
    let mut native = String::new();
    let mut is_foreign = false;
    for (at, segment) in (1..).zip(plain.split('/')) {
        let meant = meaning(segment, at == count);
        is_foreign |= meant != ForeignSegment::Native;
        match meant {
            ForeignSegment::Native => native.push_str(segment),
            ForeignSegment::Text(text) => native.push_str(text),
            ForeignSegment::Any(name) => native.push_str(&format!("{{{name}}}")),
            ForeignSegment::Rest => native.push('*'),
        }
        if at < count {
            native.push('/');
        }
    }
    if is_foreign { native } else { path.to_owned() }
}

/// Translates a regular expression that is anchored at the start of the path.
fn from_regex(text: &str) -> String {
    let text = text.trim_start_matches('^').replace("[^/]", r"\w");
    let closed = text.strip_suffix('$').map(|text| text.strip_suffix("/?").unwrap_or(text));
    let mut native = String::new();
    for (at, segment) in closed.unwrap_or(&text).split('/').enumerate() {
        if at > 0 {
            native.push('/');
        }
        let literal = segment.replace(r"\.", ".").replace(r"\-", "-");
        let is_literal = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~%".contains(&byte);
        if matches!(segment, ".*" | ".+" | "(.*)" | "(.+)") {
            return prefix(&native);
        } else if literal.bytes().all(is_literal) {
            native.push_str(&literal);
        } else {
            native.push_str(&format!("{{{UNNAMED}}}"));
        }
    }
    if closed.is_some() { native } else { prefix(&native) }
}

/// The pattern for all paths that begin like `path`.
fn prefix(path: &str) -> String {
    // A `*` cannot share a segment with a `{name}`, so it replaces a final one.
    let before_name = path.rsplit_once('{').filter(|_| path.ends_with('}'));
    let start = before_name.map_or(path, |(start, _)| start).trim_end_matches('*');
    // `/.*` would read as a regular expression.
    start.strip_suffix("/.").map_or_else(|| format!("{start}*"), |folder| format!("{folder}/*"))
}

fn meaning(segment: &str, is_last: bool) -> ForeignSegment<'_> {
    let within = |open, close| segment.strip_prefix(open)?.strip_suffix(close);
    if let Some(meant) = router_syntax(segment, is_last) {
        return meant;
    }
    // Next.js: `[id]`, `[...rest]`, `[[...rest]]`. It also serves files from folders of these
    // names.
    if within("[...", "]").or(within("[[...", "]]")).is_some_and(is_name) {
        return ForeignSegment::Rest;
    }
    if let Some(name) = within("[", "]").filter(|name| is_name(name)) {
        return ForeignSegment::Any(name);
    }
    match segment {
        ".*" | ".+" if is_last => ForeignSegment::Rest,
        ".*" | ".+" => ForeignSegment::Any(UNNAMED),
        "{$}" if is_last => ForeignSegment::Text(""),
        _ => within("{", "}").map_or(ForeignSegment::Native, in_braces),
    }
}

/// Translates router syntax. Returns `None` if a real path could contain `segment`.
fn router_syntax(segment: &str, is_last: bool) -> Option<ForeignSegment<'_>> {
    // Express, Rails, Sinatra: `:id`, `:id(\d+)`, `:rest*`.
    if let Some(named) = segment.strip_prefix(':').filter(|named| starts_with_name(named)) {
        return Some(variable(named, named.ends_with(['*', '+'])));
    }
    if segment.strip_prefix('*').is_some_and(|rest| rest == "*" || is_name(rest)) {
        return Some(ForeignSegment::Rest);
    }
    // Flask and Django: `<id>`, `<int:id>`, `<path:rest>`.
    if let Some(inner) = segment.strip_prefix('<').and_then(|it| it.strip_suffix('>')) {
        let (kind, name) = inner.split_once(':').unwrap_or(("", inner));
        return Some(variable(name, kind == "path"));
    }
    // `in_braces` handles a regular expression that constrains a variable: `{id:[0-9]+}`.
    let is_regex =
        !segment.starts_with('{') && REGEX_MARKS.iter().any(|mark| segment.contains(mark));
    let is_rest = is_last && matches!(segment, "(.*)" | "(.+)");
    is_regex.then_some(variable(UNNAMED, is_rest))
}

/// Translates `{id:[0-9]+}`, `{id?}`, `{rest...}`, `{*rest}`, `{rest:path}` and `{proxy+}`.
fn in_braces(inner: &str) -> ForeignSegment<'_> {
    let (name, kind) = inner.split_once(':').unwrap_or((inner, ""));
    let is_rest = name.starts_with('*')
        || ["...", "*", "+"].iter().any(|end| name.ends_with(end))
        || kind == "path"
        || [".*", ".+", "*"].iter().any(|start| kind.starts_with(start));
    let is_foreign = is_rest || name.len() < inner.len() || name.ends_with('?');
    if is_foreign { variable(name, is_rest) } else { ForeignSegment::Native }
}

fn is_name_char(letter: char) -> bool {
    letter.is_alphanumeric() || matches!(letter, '_' | '-')
}

fn starts_with_name(text: &str) -> bool {
    text.starts_with(|letter: char| letter.is_alphabetic() || letter == '_')
}

fn is_name(text: &str) -> bool {
    starts_with_name(text) && text.chars().all(is_name_char)
}

/// The rest of the path, or else one segment with the name that `text` begins with.
fn variable(text: &str, is_rest: bool) -> ForeignSegment<'_> {
    let name = text.split(|letter| !is_name_char(letter)).next().filter(|it| !it.is_empty());
    if is_rest { ForeignSegment::Rest } else { ForeignSegment::Any(name.unwrap_or(UNNAMED)) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::plan::matching::{Pattern, endpoint_elsewhere};

    #[test]
    fn translates_the_patterns_of_other_tools() {
        for (text, native) in [
            ("GET /users/:id", "GET /users/{id}"),
            ("/users/:user_id/posts/:id", "/users/{user_id}/posts/{id}"),
            (r"/users/:id(\d+)", "/users/{id}"),
            ("/users/:id?", "/users/{id}"),
            ("/files/:path*", "/files/*"),
            ("/users/:id/*", "/users/{id}/*"),
            ("/users/:id/a*", "/users/{id}/a*"),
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
            ("/users/{id}/{rest...}", "/users/{id}/*"),
            ("/api/**", "/api/*"),
            ("/api/**/users", "/api/*/users"),
            ("/files/*path", "/files/*"),
            (r"^/api/v\d+/exports/.+", "/api/{name}/exports/*"),
            ("/users/(.*)", "/users/*"),
            ("/users/(.*)/posts", "/users/{name}/posts"),
            (r"/users/\d+", "/users/{name}"),
            ("/v[0-9]+/users", "/{name}/users"),
            ("^/users/[0-9]+$", "/users/{name}"),
            ("^/users/([^/]+)/posts/?$", "/users/{name}/posts"),
            ("^/users$", "/users"),
            ("^/users/", "/users/*"),
            (r"^/v1\.0/(users|teams)/", "/v1.0/{name}/*"),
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
            assert_eq!(translate(text), Some(Translation::Pattern(native.to_owned())), "{text}");
            assert!(Pattern::parse(native).is_ok(), "{native}");
        }
        for text in ["GET,POST /users/:id", "GET, POST /users/:id", "GET|POST /users/:id"] {
            assert_eq!(translate(text), Some(Translation::Methods("/users/{id}".into())), "{text}");
        }
    }

    #[test]
    fn plausible_endpoints_stay_untranslated() {
        for text in [
            "POST /v1/models:predict",
            "/v1/:",
            "/hosts/::1",
            "/odata/$metadata",
            "/users/$id",
            "/.well-known/*",
            "/.w*",
            "/*/raw/*",
            "/*.git/*",
            "*/.*",
            "GET *.css",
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
        fn every_suggestion_is_a_valid_pattern(
            head in "|~|(get|GET|any|ALL|=|~|\\^~|\\*|GET,PUT) ",
            segments in proptest::collection::vec(
                "[a:]|:id|:a[*+?]|<(int|path):b>|\\[c\\]|\\[...d\\]|\\{e(:int|\\?|\\.\\.\\.)?\\}|\\*{0,2}|\\*f|\\(.\\*\\)|\\.[*+]|\\{\\$\\}|[0-9]\\+|\\^g\\$?",
                1..5,
            ),
            end in "\\$?|\\*",
        ) {
            let text = format!("{head}/{}{end}", segments.join("/"));
            let message = Pattern::parse(&text).err().unwrap_or_default();
            if let Some((_, proposal)) = message.split_once("another tool; write `") {
                let native = proposal.trim_end_matches('`');
                prop_assert!(Pattern::parse(native).is_ok(), "{} {}", text, native);
                prop_assert_eq!(endpoint_elsewhere(native), None, "{} {}", text, native);
            }
            if let Some(native) = endpoint_elsewhere(&text) {
                prop_assert!(Pattern::parse(&native).is_ok(), "{} {}", text, native);
                prop_assert_eq!(endpoint_elsewhere(&native), None, "{} {}", text, native);
            }
        }
    }
}
