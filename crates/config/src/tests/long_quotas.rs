//! Overrides that would lose a customer's usage of a day or more.

use super::{accepted, only_error};

const MONTHLY: &str =
    "[[limit]]\nname = 'a'\nalgorithm = 'fixed-window'\nlimit = '9 per calendar-month'\n";
const DAILY: &str = "[[limit]]\nname = 'a'\nrate = '9/1d'\n";

/// The text between the first backticks after `before`.
fn code_after<'m>(message: &'m str, before: &str) -> &'m str {
    let (_, rest) = message.split_once(before).unwrap_or_else(|| panic!("{message}"));
    rest.split('`').nth(1).unwrap()
}

#[test]
fn an_unnamed_override_gets_the_original_name_that_keeps_its_buckets() {
    let file = |limit: &str, names: &str| {
        format!("{limit}[[limit.override]]\nendpoint = '/search'\nrate = '5/1d'\n{names}")
    };
    let (line, message) = only_error(&file(DAILY, ""));
    assert_eq!(line, Some(4));
    let names = format!("name = 'search'\n{}", code_after(&message, "keep its usage with"));
    let id = |text: &str| accepted(text).plan.rules()[1].id();
    assert_eq!(id(&file(DAILY, &names)), id(&file(&DAILY.replace("1d", "1h"), "")));
}

#[test]
fn an_override_by_one_attribute_gets_a_plan_that_is_accepted() {
    for (limit, quota) in [(MONTHLY, "limit = '90 per calendar-month'"), (DAILY, "rate = '90/1d'")]
    {
        let over = format!("override = [{{ name = 'p', attributes.tier = 'pro', {quota} }}]");
        let (_, message) = only_error(&format!("{limit}{over}"));
        let lines = [code_after(&message, "write"), code_after(&message, "` and")];
        let plan = accepted(&format!("{limit}{}", lines.join("\n"))).plan;
        assert_eq!(plan.limits()[0].plan_attribute(), Some("tier"));
        assert!(lines[1].contains("name = \"pro\"") && lines[1].contains("\"90"), "{message}");
    }
}

#[test]
fn an_override_by_keys_gets_a_table_and_the_error_shows_no_key() {
    let over = "override = [{ name = 'vip', keys = ['secret'], limit = '90 per calendar-month' }]";
    let (_, message) = only_error(&format!("{MONTHLY}{over}"));
    let plan = "plan = [{ name = \"vip\", limit = \"90 per calendar-month\" }]";
    assert!(message.contains(plan) && message.contains("`KEY,vip`"), "{message}");
    assert!(!message.contains("secret"), "{message}");
}

#[test]
fn the_replacement_has_the_overrides_own_time_zone() {
    let over =
        "override = [{ keys = ['k'], limit = '90 per calendar-month', time_zone = 'Asia/Tokyo' }]";
    let (_, message) = only_error(&format!("{MONTHLY}{over}"));
    assert!(message.contains("calendar-month\", time_zone = \"Asia/Tokyo\" }]"), "{message}");
}

#[test]
fn an_original_name_with_a_secret_stays_out_of_the_error() {
    for condition in ["keys = ['hidden']", "attributes.api_token = 'hidden'"] {
        let over = format!("override = [{{ endpoint = '/s', {condition}, rate = '5/1d' }}]");
        let (_, message) = only_error(&format!("{DAILY}{over}"));
        assert!(message.contains("--show-keys") && !message.contains("hidden"), "{message}");
    }
}

#[test]
fn other_overrides_and_shorter_limits_stay() {
    for over in [
        "{ keys = ['k'], unlimited = true }",
        "{ attributes.tier = 'off', deny = true }",
        "{ name = 'p', keys = ['k'], endpoint = '/search', rate = '90/1d' }",
        "{ name = 'p', attributes = { tier = 'pro', region = 'eu' }, rate = '90/1d' }",
        // No row or plan can have another algorithm.
        "{ name = 'p', keys = ['k'], algorithm = 'sliding-log', limit = '90 per 1d' }",
        // This override outranks the one for searches, but a row would not.
        "{ name = 'p', keys = ['k'], rate = '90/1d' }, { name = 's', endpoint = '/s', rate = '1/s' }",
    ] {
        accepted(&format!("{DAILY}override = [{over}]"));
    }
    accepted(
        "[[limit]]\nname = 'a'\nrate = '9/12h'\noverride = [{ keys = ['k'], rate = '90/12h' }]",
    );
}
