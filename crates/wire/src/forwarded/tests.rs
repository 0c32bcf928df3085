//! What the reader makes of odd requests.

use limiter::internals::COSTS_MAX;

use super::*;

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into()
}

fn pairs<'a>(lines: &[&'a str], delimiter: u8) -> Vec<Pair<'a>> {
    lines.iter().map(|line| text::split_once(line.as_bytes(), delimiter)).collect()
}

/// The values of the key from `source`. An empty one is the reading without a key.
fn keys(source: &str, target: &str, headers: &[&str]) -> Vec<String> {
    let reader = RequestReader { key: Some(source.parse().unwrap()), ..RequestReader::default() };
    let headers = pairs(headers, b':');
    let request =
        RawRequest { target: target.as_bytes(), headers: &headers, ..RawRequest::default() };
    reader.read(&request).key.values().map(text).collect()
}

fn endpoints(line: &str) -> Result<Vec<String>, Ambiguity> {
    let (method, target) = text::split_once(line.as_bytes(), b' ');
    match target::endpoints(method, target) {
        (_, Some(ambiguity)) => Err(ambiguity),
        (endpoints, None) => Ok(endpoints.iter().map(|it| text(it)).collect()),
    }
}

#[test]
fn a_header_has_each_value_that_an_application_may_read() {
    for (lines, values) in [
        (&["X-API-KEY: a\t"][..], &["a"][..]),
        (&["x-api-key: a", "x-api-key:a"], &["a"]),
        (&["x-api-key: a", "x-api-key: b"], &["a", "b"]),
        (&["x-api-key: ", "x-api-key: a"], &["", "a"]),
        (&["x_api_key: a"], &["a", ""]),
        (&["x-api-key: a, b"], &["a, b"]),
        (&["x-api-keys: a"], &[""]),
    ] {
        assert_eq!(keys("header:X-Api-Key", "/", lines), values, "{lines:?}");
    }
}

#[test]
fn all_spellings_of_a_cookie_are_one_value() {
    for lines in [
        &["Cookie: a=1; sid=x=y"][..],
        &["cookie: a=1", "cookie: sid=x=y"],
        &["Cookie: sid=\"x=y\""],
        &[r#"Cookie: sid="\170=\y""#],
        &["Cookie: ;;flag;sid= %78%3dy ;"],
        &["Cookie: sid=; sid=x=y; xsid=2"],
    ] {
        assert_eq!(keys("cookie:sid", "/", lines), ["x=y"], "{lines:?}");
    }
    assert_eq!(keys("cookie:sid", "/", &["Cookie: %73id=a; SID =b"]), ["a", "b", ""]);
    assert_eq!(keys("cookie:sid", "/", &["Cookie: x=1 sid=a"]), ["a", ""]);
    assert_eq!(keys("cookie:sid", "/", &["Cookie: sid=a x=1; sid=b c"]), ["a x=1", "a", "b c"]);
    assert_eq!(keys("header:Cookie", "/", &["cookie: a=1", "cookie: b=2"]), ["a=1; b=2"]);
}

#[test]
fn a_parameter_is_decoded_once() {
    for (target, values) in [
        ("/?a=1&api_key=x+y", &["x y"][..]),
        ("http://host?%61pi_key=x%20y+&api_key=%78+y", &["x y"]),
        ("/?api_key=%2541%zz%", &["%41%zz%"]),
        ("/?API.KEY=x", &["x", ""]),
        ("/?api_key=x&api_key", &["x", ""]),
        ("/?api[key=x&api_key%00a=y&api_key[]=z", &["x", "y", "z", ""]),
        ("/?api_key=x#y", &["x#y", "x"]),
        ("/#?api_key=x", &["x", ""]),
        ("/api_key=x", &[""]),
    ] {
        assert_eq!(keys("query:api_key", target, &[]), values, "{target}");
    }
    assert_eq!(keys("query", "/a?%70age=2&b=?", &[]), ["page=2&b=?"]);
}

#[test]
fn credentials_lose_their_scheme_and_their_spelling() {
    let read = |value| keys("header:Authorization", "/", &[&format!("Authorization: {value}")]);
    for value in [
        "Bearer t0k",
        "bEARER \t t0k",
        "Bearer t0k 1",
        "Token token=\"t0k\", a=1",
        "Own t0k",
        "t0k",
    ] {
        assert_eq!(read(value), ["t0k"], "{value}");
    }
    for value in ["Basic YTpiYw==", "basic YTpiYw", "Basic YT!pi Yx===="] {
        assert_eq!(read(value), ["YTpiYw=="], "{value}");
    }
    assert_eq!(read("Basic YTpiQ"), ["YTpi"]);
    assert_eq!(read("Basic YTpiYw==AA"), ["YTpiYw==", "YTpiYwAA"]);
    assert_eq!(read("Bearer"), [""]);
}

#[test]
fn a_target_has_an_endpoint_for_each_kind_of_server() {
    for (line, wanted) in [
        ("GET /a/b?c=/../;", &["GET /a/b"][..]),
        ("get https://host?q", &["GET /"]),
        ("OPTIONS *", &["OPTIONS *"]),
        ("M-SEARCH /a", &["OTHER /a"]),
        ("GET //%61", &["GET /a", "GET /", "GET //%61"]),
        ("GET /a;v=1/b;.css", &["GET /a/b", "GET /a;v=1/b;.css"]),
        ("GET //a/b", &["GET /a/b", "GET /b", "GET //a/b"]),
        ("GET /a%2Fb", &["GET /a/b", "GET /a%2Fb"]),
        ("GET /a;x%2Fb", &["GET /a", "GET /a/b", "GET /a;x/b", "GET /a;x%2Fb"]),
        ("GET /a/./b", &["GET /a/b", "GET /a/./b"]),
        ("GET /./a/%2E", &["GET /a/", "GET /a/.", "GET /./a/.", "GET /a/%2E", "GET /./a/%2E"]),
        ("GET /.well-known/a..b", &["GET /.well-known/a..b"]),
    ] {
        assert_eq!(endpoints(line).unwrap(), wanted, "{line}");
    }
}

#[test]
fn a_target_with_further_readings_is_ambiguous() {
    for (targets, ambiguity) in [
        (r"/a/../b /a/%2e%2E/b /a%2F..%2Fb /a\..\b /./.. //a/./%62;c%2F.//d", Ambiguity::Path),
        ("/a/..;/b /../%2e.%3Bx/b /a%00 /a#b /?a#b a %2Fa ftp://h/a", Ambiguity::Target),
    ] {
        for target in targets.split(' ') {
            assert_eq!(endpoints(&format!("GET {target}")), Err(ambiguity), "{target}");
        }
    }
}

#[test]
fn a_long_path_may_have_fewer_spellings() {
    let is_read = |start: &str, bytes| endpoints(&format!("GET {start:a<bytes$}")).is_ok();
    assert_eq!([2_048, 2_049].map(|bytes| is_read("/a/./b//%61", bytes)), [true, false]);
    assert!(is_read("/a;b%2Fc/d%3Be/", 60_000));
}

#[test]
fn the_key_defaults_to_the_network_of_the_caller() {
    for (address, key) in [
        ("192.0.2.7", "192.0.2.7"),
        ("::ffff:192.0.2.7", "192.0.2.7"),
        ("forged, 192.0.2.7", "192.0.2.7"),
        ("2001:db8::7", "2001:db8::/64"),
        ("forged, unix:", "-"),
        ("", "-"),
    ] {
        let request = RawRequest { address: address.as_bytes(), ..RawRequest::default() };
        assert_eq!(text(RequestReader::default().read(&request).key.first()), key);
    }
}

#[test]
fn an_attribute_comes_from_the_gateway_or_else_from_its_source() {
    let sources = [("user", "gateway"), ("plan", "gateway"), ("agent", "header:agent")];
    let attributes = sources.map(|(name, source)| (name.into(), source.parse().unwrap())).into();
    let reader = RequestReader { attributes, ..RequestReader::default() };
    let request = RawRequest {
        target: b"/?attr.plan=pro",
        host: b"Shop.Example:80",
        headers: &pairs(
            &["agent: own", "plan: pro", "attr.plan: pro", "x-ratelimit-attribute-plan: pro"],
            b':',
        ),
        added: &pairs(&["key=k", "attr.user=ann", "attr.agent=x", "attr.other=y", "atr.z=1"], b'='),
        ..RawRequest::default()
    };
    let readings = reader.read(&request);
    let fields = readings.fields().map(|it| format!("{}={}", it.name, text(it.first())));
    let wanted = ["key=k", "ip=-", "host=shop.example", "agent=x", "plan=", "user=ann"];
    assert_eq!(fields.collect::<Vec<_>>(), wanted);
    assert_eq!(request.unknown_addition(), Some(&b"atr.z"[..]));
    assert_eq!(request.overruled_addition(), None);
}

/// A verified user got a new bucket with each key that they invented.
#[test]
fn the_gateways_key_beats_every_source_unless_it_is_empty() {
    for source in ["header:k", "cookie:k", "query:k"] {
        let reader = RequestReader { key: source.parse().ok(), ..RequestReader::default() };
        let headers = pairs(&["k: own", "k: own", "cookie: k=own", "key: forged"], b':');
        for (added, key) in [("key=ann", "ann"), ("key= ", "own"), ("attr.key=ann", "own")] {
            let added = pairs(&[added], b'=');
            let target = b"/?k=own&key=forged";
            let request =
                RawRequest { target, headers: &headers, added: &added, ..RawRequest::default() };
            let keys: Vec<_> = reader.read(&request).key.values().map(text).collect();
            assert_eq!(keys, [key], "{source}");
        }
    }
}

/// The methods of the readings of `METHOD TARGET|header: value|...`.
fn methods(request: &str) -> Result<String, Ambiguity> {
    let lines: Vec<_> = request.split('|').collect();
    let (method, target) = text::split_once(lines[0].as_bytes(), b' ');
    let headers = pairs(&lines[1..], b':');
    let request = RawRequest { method, target, headers: &headers, ..RawRequest::default() };
    let (endpoints, ambiguity) = request.endpoints();
    let mut methods: Vec<_> =
        endpoints.iter().map(|it| text(text::split_once(it, b' ').0)).collect();
    methods.dedup();
    ambiguity.map_or(Ok(methods.join(" ")), Err)
}

#[test]
fn each_spelling_of_a_method_override_adds_a_reading_after_the_own() {
    for request in [
        "POST /a|X-HTTP-Method-Override: DELETE",
        "POST /a|x-http-method:\tdelete ",
        "POST /a|X_Method_Override: Delete",
        "POST /a|X-HTTP-Method-Override: junk, DELETE,post|X-HTTP-Method-Override:",
        "POST /a?_method=DELETE|X-HTTP-Method: delete",
        "POST /a?b=1&%5Fmethod=%64elete&_method=",
        "POST /a?.method=delete",
        "POST /a?+_METHOD[]=delete",
        "POST http://host//a;b?_method=delete",
    ] {
        assert_eq!(methods(request).as_deref(), Ok("POST DELETE"), "{request}");
    }
    assert_eq!(methods("GET /a?_method=po%C5%BFt").as_deref(), Ok("GET POST"));
    assert_eq!(methods("OPTIONS /a|X-HTTP-Method: PUT").as_deref(), Ok("OPTIONS PUT"));
}

#[test]
fn other_words_and_preflights_override_no_method() {
    for request in [
        "POST /a?_method=getUser&_method=user.delete&_method=post&_method",
        "POST /a?method=DELETE&x_method=DELETE&a=%26_method=DELETE",
        "POST /a|X-Method: DELETE|Access-Control-Request-Method: DELETE",
        "OPTIONS /a?_method=DELETE",
    ] {
        assert_eq!(methods(request).ok().as_deref(), request.split(' ').next(), "{request}");
    }
}

#[test]
fn a_third_override_is_ambiguous() {
    let two = "POST /a?_method=PUT&_method=put|X-HTTP-Method: PATCH, POST";
    assert_eq!(methods(two).as_deref(), Ok("POST PATCH PUT"));
    assert_eq!(methods(&format!("{two}, DELETE")), Err(Ambiguity::TooManyValues));
}

#[test]
fn an_absolute_target_names_the_host() {
    let request = RawRequest { target: b"http://a@Shop.Example:80/b@c", ..RawRequest::default() };
    let reader = RequestReader::default();
    let readings = reader.read(&request);
    assert_eq!(readings.fields().find(|it| it.name == HOST).unwrap().first(), b"shop.example");
}

#[test]
fn an_invalid_cost_is_ambiguous() {
    let costs = |added: &[&str]| {
        let request = RawRequest { added: &pairs(added, b'='), ..RawRequest::default() };
        request.costs().map(|costs| costs.iter().map(|(_, amount)| *amount).collect::<Vec<_>>())
    };
    assert_eq!(costs(&["cost=", "cost.bytes=7", "costs=1"]), Ok(vec![7]));
    for added in [&["cost=+1"][..], &["cost=99999999999999999999"], &["cost.a=1"; COSTS_MAX + 1]] {
        assert_eq!(costs(added), Err(Ambiguity::Cost));
    }
}

/// The middleware of every language reads these vectors too.
#[test]
fn a_header_gives_the_same_key_to_a_gateway_and_to_middleware() {
    const VECTORS: &str = include_str!("../../../../clients/conformance/header_keys.json");
    let latin1 = |it: &serde_json::Value| -> Vec<u8> {
        it.as_str().unwrap_or_default().chars().map(|it| u8::try_from(it).unwrap()).collect()
    };
    let vectors: serde_json::Value = serde_json::from_str(VECTORS).unwrap();
    for case in vectors["cases"].as_array().unwrap() {
        let name = case["header"].as_str().unwrap();
        let lines = Vec::from_iter(case["lines"].as_array().unwrap().iter().map(latin1));
        let is_refused = case["is_refused"] == true || case["is_refused_at_gateway"] == true;
        let expected = (!is_refused).then(|| latin1(&case["key"]));
        let key = header_key(&name.to_ascii_lowercase(), lines.iter().map(Vec::as_slice));
        assert_eq!(key.ok().map(Vec::from), expected, "{case}");

        let source = Source::Header(name.to_ascii_lowercase());
        let headers = Vec::from_iter(lines.iter().map(|line| (name.as_bytes(), line.as_slice())));
        let field = source.read("key", &RawRequest { headers: &headers, ..RawRequest::default() });
        let keys = Vec::from_iter(field.values().filter(|it| !it.is_empty()));
        assert_eq!((keys.len() < 2).then(|| keys.concat()), expected, "{case}");
    }
}
