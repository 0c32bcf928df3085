//! Tables as people save them, and the messages for those that cannot be read.

use std::path::Path;

use limiter::{Limiter, Op, Operation, Plan, Request, StoreConfig, WhenFull};
use proptest::prelude::*;

use super::*;
use crate::{Config, HostContext};

const LIMIT: &str = r#"
[[limit]]
name = "api"
rate = "10/h"
customers = "c.csv"
plan = [{ name = "pro", rate = "100/h" }, { name = "off", deny = true }]
"#;
const TABLE: &str = "key,plan,rate,burst\nann,pro,,\nbob,,5/s,7\ncy,off,,\nzoë,,,\n";
const DAY_NS: u64 = 86_400_000_000_000;
/// Stands for a key in a faulty row.
const SECRET: &str = "sk_live_51";

fn config(text: &str) -> Result<Config, ConfigErrors> {
    let host = HostContext { name: "a".into(), environment: Default::default() };
    crate::parse(text.as_bytes(), Path::new("cluster.toml"), &host)
}

fn plan(file: &str, table: &[u8]) -> Result<Plan, String> {
    let config = config(file).map_err(|it| it.to_string())?;
    let (_, source) = config.customer_sources().next().expect("a table");
    let table =
        parse_customers(table, source, &config.plan.limits()[0]).map_err(|it| it.to_string())?;
    config.plan.with_customers("api", table).map_err(|why| why.to_string())
}

fn start(file: &str, table: &[u8]) -> Result<Limiter, String> {
    Ok(Limiter::new(plan(file, table)?, StoreConfig::new(0, [1; 16])))
}

fn capacity(limiter: &Limiter, key: &str) -> Option<u64> {
    limiter.decide(0, &Request::check(b"", key.as_bytes())).unwrap().verdict.limit
}

fn digest(table: &[u8]) -> Result<u64, String> {
    Ok(start(LIMIT, table)?.plan().rules()[0].customers_digest().unwrap())
}

#[test]
fn a_limit_for_only_its_customers_keeps_nothing_of_other_keys() {
    for (word, passes) in [("deny", false), ("unlimited", true)] {
        let file = LIMIT.replace("rate = \"10/h\"", &format!("{word} = true"));
        let limiter = start(&file, TABLE.as_bytes()).unwrap();
        for key in ["dan", "zoë"] {
            let decision = limiter.decide(0, &Request::check(b"", key.as_bytes())).unwrap();
            assert_eq!(decision.verdict.allowed, passes, "{word}");
        }
        limiter.decide(0, &Request::check(b"", b"dan").with_op(Op::Debit)).unwrap();
        assert_eq!(limiter.usage().entries, 0, "{word}");
        assert_eq!(["ann", "bob"].map(|key| capacity(&limiter, key)), [100, 7].map(Some));
    }
}

/// Such a row was taken for one that inherits its quota.
#[test]
fn a_rows_own_quota_beats_the_checks_plan_even_if_it_equals_the_inherited_one() {
    let file = "[[limit]]\nname = 'api'\nalgorithm = 'fixed-window'\nlimit = '10 per calendar-month'\n\
                customers = 'c.csv'\nplan_attribute = 'plan'\ncolumns = { billing_day = 'since' }\n\
                plan = [{ name = 'pro', limit = '100 per calendar-month' }, \
                { name = 'gold', limit = '900 per calendar-month' }]\n";
    let table = "key,plan,limit,since\nann,pro,100 per calendar-month,\n\
                 bob,,10 per calendar-month,15\ncy,pro,,\ndan,,,15\n";
    let limiter = start(file, table.as_bytes()).unwrap();
    let on_gold = |key: &str| {
        let request = Request::check(b"", key.as_bytes()).with_attribute(b"plan", b"gold");
        limiter.decide(0, &request).unwrap().verdict.limit
    };
    assert_eq!(["ann", "bob", "cy", "dan"].map(on_gold), [100, 10, 900, 900].map(Some));
}

#[test]
fn a_stranger_passes_no_override_unless_that_lists_its_key() {
    let overrides =
        "override = [{ endpoint = '/x', rate = '5/h' }, { keys = ['vip'], rate = '7/h' }]";
    let file = LIMIT.replace("rate = \"10/h\"", "deny = true") + overrides;
    let limiter = start(&file, TABLE.as_bytes()).unwrap();
    let passes = |key| limiter.decide(0, &Request::check(b"/x", key)).unwrap().verdict.allowed;
    assert_eq!([&b"ann"[..], b"vip", b"dan"].map(passes), [true, true, false]);
}

#[test]
fn a_limit_for_only_its_customers_is_written_whole() {
    let month = "algorithm = 'fixed-window'\ncolumns = { billing_day = 'day' }";
    let pro =
        "plan = [{ name = 'pro', rate = '9/h' }]\nlockout = ['1m']\nkey = '{a}'\nmissing = 'skip'";
    let cases = [month, pro, "count = { status = [401] }", "on_expiry = 'return'"];
    for (word, rest) in cases.iter().flat_map(|it| [("deny", it), ("unlimited", it)]) {
        let file = format!("[[limit]]\nname = 'api'\n{word} = true\ncustomers = 'c.csv'\n{rest}");
        let plan = config(&file).unwrap().plan;
        let copy = config(&crate::write_limits(&plan)).unwrap().plan;
        assert_eq!(copy.fingerprint(), plan.fingerprint(), "{file}");
    }
}

#[test]
fn customers_keep_their_usage_when_the_free_tier_ends() {
    let file = |own| {
        format!("[[limit]]\nname = 'api'\nalgorithm = 'fixed-window'\n{own}\ncustomers = 'c.csv'")
    };
    let table = b"key,limit\nann,50 per calendar-month\n";
    let limiter = start(&file("limit = '5 per calendar-month'"), table).unwrap();
    let check = |key| limiter.decide(0, &Request::check(b"", key).with_cost(2)).unwrap().verdict;
    assert!(check(b"ann").allowed && check(b"dan").allowed);
    limiter.replace(0, plan(&file("deny = true"), table).unwrap()).unwrap();
    assert_eq!((check(b"ann").remaining, check(b"dan").allowed), (Some(46), false));
}

#[test]
fn a_denied_row_reaches_the_overrides_unless_the_limit_says_otherwise() {
    let overrides =
        "override = [{ endpoint = '/a', rate = '9/h' }, { endpoint = '/b', unlimited = true }]";
    for (line, passes) in
        [("", false), ("deny_in_overrides = false", true), ("deny_in_overrides = true", false)]
    {
        let file = format!("{LIMIT}{overrides}\n{line}");
        assert_eq!(config(&file).unwrap().warnings, [""; 0]);
        let limiter = start(&file, TABLE.as_bytes()).unwrap();
        for endpoint in [b"GET /a", b"GET /b"] {
            assert!(limiter.decide(0, &Request::check(endpoint, b"ann")).unwrap().verdict.allowed);
            let suspended = Request::check(endpoint, b"cy");
            assert_eq!(limiter.decide(0, &suspended).unwrap().verdict.allowed, passes);
            let why = limiter.why(0, &suspended).unwrap();
            assert_eq!(why.limits[0].applied.as_ref().unwrap().verdict.unwrap().allowed, passes);
        }
    }
}

#[test]
fn an_operators_quota_lifts_a_suspension_but_not_the_overrides() {
    let overrides =
        "override = [{ endpoint = '/a', rate = '9/h' }, { endpoint = '/b', deny = true }]";
    let file = format!("{LIMIT}{overrides}\ndeny_in_overrides = true");
    let limiter = start(&file, TABLE.as_bytes()).unwrap();
    for (quota, expected) in [(Quota::Unlimited, [20, 9, 0]), (Quota::Deny, [0; 3])] {
        let request = Request::check(b"", b"cy");
        let operation = Operation::Override { request, limit: "api", quota, for_ns: None };
        limiter.operate(0, &operation).unwrap();
        let passed = [b"GET /x", b"GET /a", b"GET /b"].map(|endpoint| {
            let check = Request::check(endpoint, b"cy");
            (0..20).filter(|_| limiter.decide(0, &check).unwrap().verdict.allowed).count()
        });
        assert_eq!(passed, expected);
    }
}

#[test]
fn a_row_that_counts_nothing_keeps_its_billing_period() {
    let file = "[[limit]]\nname = 'api'\nalgorithm = 'fixed-window'\nlimit = '5 per 1s'\n\
                customers = 'c.csv'\ncolumns.billing_day = 'day'\nplan = [\
                { name = 'year', limit = '900 per calendar-year' }, \
                { name = 'month', limit = '90 per calendar-month' }, { name = 'off', deny = true }]";
    let table = |row| format!("key,day,plan,limit\nann,15,{row}\nbob,,off,\n");
    let plan = |row| plan(file, table(row).as_bytes()).unwrap();
    let check = Request::check(b"", b"ann").with_cost(10);
    for paused in ["month,deny", "month,unlimited", ",deny", "off,"] {
        // The days count from 1 January 1970, so periods begin on 14, 45 and 73.
        for (day, left, end) in [(35, 70, 45), (50, 80, 73), (65, 80, 73)] {
            let limiter = Limiter::new(plan("month,"), StoreConfig::new(1 << 20, [1; 16]));
            limiter.set_wall(20 * DAY_NS, 20 * DAY_NS);
            limiter.decide(20 * DAY_NS, &check).unwrap();
            limiter.replace(20 * DAY_NS, plan(paused)).unwrap();
            limiter.replace(day * DAY_NS, plan("month,")).unwrap();
            let verdict = limiter.decide(day * DAY_NS, &check).unwrap().verdict;
            let period = (verdict.remaining, day + verdict.reset_after.to_ns() / DAY_NS);
            assert_eq!(period, (Some(left), end), "{paused} until day {day}");
        }
    }
}

#[test]
fn only_customers_stay_in_memory_after_their_period() {
    let file = "[[limit]]\nname = 'api'\nalgorithm = 'fixed-window'\n\
                limit = '5 per calendar-month'\ncustomers = 'c.csv'\ncolumns.billing_day = 'day'\n\
                evict = false";
    let store = StoreConfig::new(1 << 20, [1; 16]).with_when_full(WhenFull::Deny);
    let limiter = Limiter::new(plan(file, b"key,day,limit\nann,1,\n").unwrap(), store);
    limiter.set_wall(0, 0);
    let [january, february] = [20, 40].map(|day| {
        let passes = |n: &u32| {
            let key = format!("{day}-{n}");
            let check = Request::check(b"", key.as_bytes());
            limiter.decide(day * DAY_NS, &check).unwrap().verdict.allowed
        };
        (0..60_000).filter(passes).count()
    });
    assert!(january < 60_000 && 10 * february > 9 * january, "{january}, then {february}");
}

#[test]
fn a_billing_day_is_read_only_on_request_and_its_fault_has_a_place() {
    let file = "[[limit]]\nname = 'api'\nalgorithm = 'fixed-window'\n\
                limit = '5 per calendar-month'\ncustomers = 'c.csv'\n";
    let table = b"key,limit,billing_day\nann,,31\nbob,9 per calendar-month,03/04/2026\n";
    assert!(start(file, table).is_ok());
    let error = start(&format!("{file}columns.billing_day = 'billing_day'"), table).unwrap_err();
    assert!(error.contains("line 3, column 3 (`billing_day`): this date is ambiguous"), "{error}");
}

#[test]
fn a_row_has_its_plan_its_own_rate_or_the_limits() {
    let limiter = start(LIMIT, TABLE.as_bytes()).unwrap();
    let capacities = ["ann", "bob", "cy", "zoë", "new"].map(|key| capacity(&limiter, key));
    assert_eq!(capacities, [100, 7, 0, 10, 10].map(Some));
}

#[test]
fn every_way_to_save_a_table_gives_the_same_customers() {
    let quoted = |line: &str| format!("\"{}\"\r\n", line.replace(',', "\",\""));
    let texts = [
        TABLE.replace(',', ";"),
        TABLE.replace(',', "\t"),
        TABLE.replace(',', " | "),
        TABLE.replace('\n', "\r\n"),
        TABLE.replace('\n', "\r"),
        TABLE.replace('\n', "\r\r\n"),
        TABLE.replace('\n', ",,\n\n,,,\n"),
        TABLE.lines().map(quoted).collect(),
        TABLE.trim_end().into(),
        TABLE.replace(",,\n", "\n").replace("zoë,", "zoë,,"),
        TABLE.replace("key,plan,rate,burst", "KEY, Plan ,Rate,BURST").replace("pro", "Pro"),
        TABLE.replace(",,", ",NULL,").replace(",7", ",7.0").replace("cy,off,NULL", "cy,off,\\N"),
        TABLE.replace("ann", "=\"ann\""),
        format!("\u{feff}{TABLE}"),
        format!("sep=,\nCustomers \"of May,,\n\n{TABLE}# end\n"),
        format!("{TABLE}{TABLE}"),
        "note,burst,plan,key,rate\n\"a,\n\"\"b\",,,zoë,\n,,off,cy,\n,7,,bob,5/s\n,,pro,ann,\n"
            .into(),
    ];
    let utf16 = |to_bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
        format!("\u{feff}{TABLE}").encode_utf16().flat_map(to_bytes).collect()
    };
    let files = texts
        .map(String::into_bytes)
        .into_iter()
        .chain([u16::to_le_bytes, u16::to_be_bytes].map(utf16));
    for file in files {
        assert_eq!(digest(&file), Ok(digest(TABLE.as_bytes()).unwrap()), "{}", file.escape_ascii());
    }
}

#[test]
fn a_byte_of_windows_1252_matters_only_in_a_cell_that_is_read() {
    let expected = digest(b"key,plan,rate\nk1,pro,\nk2,,5/s\n");
    let excel =
        b"Soci\xE9t\xE9;key;plan;rate\r\nRen\xE9e \x8Aimek;k1;pro;\r\n\"M\xFCller; \x80\";k2;;5/s\r\n";
    assert_eq!(digest(excel), Ok(expected.unwrap()));
    let error = digest(&[excel, &b"a;k3;d\xE9mo;\r\n"[..]].concat()).unwrap_err();
    assert!(error.contains("line 4, column 3 (`plan`): this cell has a byte that"), "{error}");
    for name in [&b"rate\xA0"[..], b"Rate \x80"] {
        let error = digest(&[b"key;plan;", name, b"\r\nk1;pro;80/h\r\n"].concat()).unwrap_err();
        assert!(
            error.contains("line 1, column 3: this name, which may mean `rate`, has"),
            "{error}"
        );
    }

    let keys = |bytes: &[u8]| parse_keys(bytes, Path::new("k"), None).map_err(|it| it.to_string());
    assert_eq!(keys(excel).unwrap(), ["k1", "k2"]);
    for list in [&b"ann\nzo\xEB\n"[..], b"a\0\n\0b\0o\0b\0\n\0"] {
        assert!(keys(list).unwrap_err().contains("line 2, column 1 (`key`): this cell has a byte"));
    }
}

#[test]
fn a_bad_row_is_reported_by_line_and_column_and_never_quoted() {
    let long = "k".repeat(1_025);
    let cases = [
        ("KEY,gold,,", "line 7, column 2 (`plan`): the limit has no such plan, only `pro`, `off`"),
        ("pro,KEY,,", "line 7, column 2 (`plan`): the limit has no such plan"),
        ("x,,KEY,", "line 7, column 3 (`rate`): this is no quota for the limit; write a rate"),
        ("KEY,,1000,", "line 7, column 3 (`rate`): this is no quota"),
        ("KEY,,7/300d,9999999999", "line 7, column 3 (`rate`): this quota is too large"),
        ("x,,5/s,KEY", "line 7, column 4 (`burst`): this is no burst"),
        ("KEY,pro,,5", "line 7, column 4 (`burst`): a burst has no effect without a rate"),
        (",pro,,", "line 7, column 1 (`key`): the row has no key"),
        ("1.2E+15,pro,,", "line 7, column 1 (`key`): a spreadsheet has turned this key"),
        ("\"1,23457E+15\",pro,,", "line 7, column 1 (`key`): a spreadsheet has turned this key"),
        ("1.2e15,pro,,", "line 7, column 1 (`key`): a spreadsheet has turned this key"),
        ("\"1,234,567\",pro,,", "line 7, column 1 (`key`): a spreadsheet has grouped the digits"),
        ("'007,pro,,", "line 7, column 1 (`key`): this number begins with the `'`"),
        ("#N/A,pro,,", "line 7, column 1 (`key`): a formula of the spreadsheet has failed"),
        ("4711.0,pro,,", "line 7, column 1 (`key`): a tool has turned this key"),
        (&format!("{long},pro,,"), "line 7, column 1 (`key`): the key is not 1 to 1024 bytes"),
        ("KEY,pro,,\nKEY,off,,", "line 8, column 1 (`key`): line 7 gives the same key another"),
        ("\"a\nb\",pro,,\nKEY", "line 9, column 2: the row ends early"),
        ("KEY,pro,,,x", "line 7, column 5: the row has more cells than the header"),
        ("KEY,\"pro,,", "line 7, column 2: a quoted field has no closing quote"),
        ("\"KEY,pro,,\n\"x\",pro,,", "line 7, column 1: there is text after a closing quote"),
        (&",".repeat(1_000_000), "line 7, column 16385: the row has more than 16,384 cells"),
    ];
    for (row, expected) in cases {
        let error = digest(format!("Title\n{TABLE}{}\n", row.replace("KEY", SECRET)).as_bytes())
            .unwrap_err();
        assert!(error.starts_with(&format!("c.csv: {expected}")), "{row}: {error}");
        assert!(!error.contains(SECRET), "{error}");
    }
}

#[test]
fn a_key_that_only_resembles_a_changed_number_is_read() {
    let keys = ["12e15", "192.168.100.200", "1,23", "'a", "1,234"];
    let table =
        "key;plan\n12e15;pro\n192.168.100.200;pro\n1,23;pro\n'a;pro\n\"=\"\"1,234\"\"\";pro\n";
    let limiter = start(LIMIT, table.as_bytes()).unwrap();
    assert_eq!(keys.map(|key| capacity(&limiter, key)), [Some(100); 5]);
}

#[test]
fn a_file_that_is_no_table_is_refused_with_the_cause() {
    let cases: [(&[u8], _); 8] = [
        (b"PK\x03\x04\x14\0", "line 1 has a byte that is not text"),
        (b"k\0e\0y\0,\0p\0l\0a\0n\0\n\0", "or in UTF-16 with a byte order mark"),
        (b"key,plan,limit\nann,pro,5/s\n", "write `columns = { rate = \"limit\" }`"),
        (b"sk_live_51,pro\n", "no header in the first 50 lines has the column `key`"),
        (b"key;tier\n", "has the column `plan`; add it, or name the right one"),
        (b"key,plan,Plan\n", "line 1, column 3: column 2 is `plan` too"),
        (b"key,plan\nzo\xEB,pro\n", "line 2, column 1 (`key`): this cell has a byte that is not"),
        (&[b"key,plan\n", &b"k,gold\n".repeat(1_000)[..]].concat(), "line 21, column 2"),
    ];
    for (file, expected) in cases {
        let error = digest(file).unwrap_err();
        assert!(
            error.contains(expected) && !error.contains(SECRET) && !error.contains("line 22"),
            "{error}"
        );
    }
}

#[test]
fn columns_may_have_other_names_and_follow_the_algorithm() {
    let file = |quota: &str, column: &str| {
        let columns = format!("columns = {{ key = 'api_key', {column} = 'quota' }}");
        format!("[[limit]]\nname = 'api'\ncustomers = 'c.csv'\n{quota}\n{columns}")
    };
    let monthly = "algorithm = 'fixed-window'\nlimit = '5 per calendar-month'";
    for (file, quota) in [
        (file(monthly, "limit"), "30 per calendar-month"),
        (file("concurrency = 5", "concurrency"), "30"),
    ] {
        let table = format!("Quota,API Key\n{quota},ann\nUnlimited,bob\n");
        let limiter = start(&file, table.as_bytes()).unwrap();
        assert_eq!(
            ["ann", "bob", "cy"].map(|key| capacity(&limiter, key)),
            [Some(30), None, Some(5)]
        );
    }
}

#[test]
fn a_region_gets_its_share_of_plans_and_rows() {
    let cluster = "[cluster]\nname = 'c'\npeers = ['a:1']\nshare = '1 of 2'\nlisten = '127.0.0.1:1'\n\
                   tls = { ca = 'a', cert = 'b', key = 'c' }";
    let limiter =
        start(&format!("{LIMIT}{cluster}"), b"key,plan,rate\nann,pro,\nbob,,8/s\ncy,,\n").unwrap();
    assert_eq!(["ann", "bob", "cy"].map(|key| capacity(&limiter, key)), [50, 4, 5].map(Some));
    let error = start(&format!("{LIMIT}{cluster}"), b"key,plan,rate\nann,,1/s\n").unwrap_err();
    assert!(
        error.contains("line 2, column 3 (`rate`): the share `1 of 2` of this quota rounds"),
        "{error}"
    );
}

#[test]
fn settings_that_cannot_work_are_refused() {
    let cases = [
        (LIMIT.replace("customers = \"c.csv\"", ""), "`plan` has no effect without a table"),
        (format!("{LIMIT}key = '*'"), "a table needs a limit whose key is a single"),
        (
            format!("{LIMIT}columns = {{ limit = 'x' }}"),
            "reads no column `limit`, only `key`, `plan`",
        ),
        (LIMIT.replace("\"off\"", "\"PRO\""), "two plans have this name"),
        (LIMIT.replace("deny = true", "concurrency = 3"), "usage cannot move to a concurrency"),
    ];
    for (file, expected) in cases {
        let error = config(&file).expect_err(&file).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_list_of_keys_has_one_on_each_line_or_a_column() {
    let keys = |text: &str, column| {
        parse_keys(text.as_bytes(), Path::new("k"), column).map_err(|it| it.to_string())
    };
    let expected = Ok(vec!["ann".to_owned(), "bob".to_owned()]);
    assert_eq!(keys("ann\r\n\r\nbob", None), expected);
    assert_eq!(keys("plan;Key\npro;ann\n;bob\n", None), expected);
    assert_eq!(keys("id,plan\nann,pro\nbob,\n", Some("id")), expected);
    assert!(keys("id,plan\nann,pro\n", None).unwrap_err().contains("name it with --column"));
    assert!(keys("ann\n1.2E+15\n", None).unwrap_err().contains("line 2, column 1"));
}

proptest! {
    #[test]
    fn no_text_causes_a_panic(rows in "([a-c1,;\"\r\n #=é]|pro|5/s){0,40}") {
        let _ = digest(format!("key,plan,rate,burst\n{rows}").as_bytes());
        let _ = parse_keys(rows.as_bytes(), Path::new("k"), None);
    }
}

#[test]
fn a_key_named_key_hides_no_line_of_a_list() {
    let keys = |column| parse_keys(b"ann\nkey\nbob\n", Path::new("keys.txt"), column).unwrap();
    assert_eq!(keys(None), ["ann", "key", "bob"]);
    assert_eq!(keys(Some("key")), ["bob"]);
}

#[test]
fn kept_rows_follow_their_plans_and_keep_their_own_quotas() {
    let former = plan(LIMIT, TABLE.as_bytes()).unwrap();
    let kept = |file: &str| {
        let plan = plan(file, b"").unwrap().with_rows_of("api", &former);
        let limiter = Limiter::new(plan, StoreConfig::new(0, [1; 16]));
        ["ann", "bob", "zoë"].map(|key| capacity(&limiter, key).unwrap())
    };
    assert_eq!(kept(LIMIT), [100, 7, 10]);
    assert_eq!(kept(&LIMIT.replace("100/h", "300/h").replace("10/h", "20/h")), [300, 7, 20]);
    assert_eq!(kept(&LIMIT.replace("\"pro\"", "\"plus\"")), [100, 7, 10]);
    // A row's own rate does not suit a window.
    let windows = LIMIT.replace("rate =", "limit =") + "algorithm = 'fixed-window'\n";
    assert_eq!(kept(&windows), [100, 10, 10]);
}

#[test]
fn a_plan_has_any_printable_name_in_any_letter_case() {
    for (name, cell) in [
        ("Básico", "BÁSICO"),
        ("Βασικος", "ΒΑΣΙΚΟΣ"),
        ("プロ / 年", "プロ / 年"),
        ("19\" rack", "\"19\"\" Rack\""),
    ] {
        let file = LIMIT.replace("\"pro\"", &format!("'{name}'"));
        let limiter = start(&file, format!("key,plan\nann,{cell}\n").as_bytes()).unwrap();
        assert_eq!(capacity(&limiter, "ann"), Some(100), "{name}");
    }
    let twins = LIMIT.replace("pro", "Básico").replace("off", "BÁSICO");
    assert!(config(&twins).unwrap_err().to_string().contains("two plans have this name"));
    for name in ["", "a\\u001b[0m", &"é".repeat(65)] {
        let error = config(&LIMIT.replace("pro", name)).unwrap_err().to_string();
        assert!(error.contains("1 to 64 printable characters"), "{error}");
    }
}

#[test]
fn a_time_without_a_zone_gets_a_warning_if_the_zone_decides_its_day() {
    let warnings = |zone: &str, cell: &str| {
        let file = format!(
            "[[limit]]\nname = 'api'\nalgorithm = 'fixed-window'\nlimit = '9 per calendar-month'\n\
             time_zone = '{zone}'\ncustomers = 'c.csv'\ncolumns.billing_day = 'since'"
        );
        let config = config(&file).unwrap();
        let (_, source) = config.customer_sources().next().unwrap();
        let table = format!("key,limit,since\nann,,2026-03-15\nbob,,{cell}\n");
        let of = (source, &config.plan.limits()[0]);
        let request = RequestReader::default();
        parse_with_warnings(table.as_bytes(), of, &request, BadRows::Refuse).unwrap().warnings
    };
    for (zone, cell) in
        [("America/Los_Angeles", "2026-03-15 02:10"), ("Asia/Tokyo", "3/15/2026 11:30 PM")]
    {
        let found = warnings(zone, cell);
        assert!(found.len() == 1 && found[0].starts_with("line 3 "), "{found:?}");
        assert_eq!(warnings("UTC", cell), [""; 0]);
        assert_eq!(warnings(zone, "2026-03-15 12:00"), [""; 0]);
        assert_eq!(warnings(zone, "2026-03-15T02:10:00Z"), [""; 0]);
    }
}

#[test]
fn an_unreadable_billing_day_is_an_error_in_every_row() {
    let file = "[[limit]]\nname = 'api'\nalgorithm = 'fixed-window'\nlimit = '5 per calendar-month'\n\
                customers = 'c.csv'\ncolumns.billing_day = 'day'\n";
    for quota in ["", "deny", "unlimited"] {
        let table = format!("key,day,limit\nann,03/04/2026,{quota}\n");
        let Err(error) = plan(file, table.as_bytes()) else { panic!("`{quota}` is accepted") };
        assert!(error.to_string().contains("line 2"), "{error}");
    }
}
