//! Gives every setting many wrong values, and tests the messages that result.

use super::*;

/// Strings that are wrong for most settings, and almost right for some. `|` separates them.
const STRINGS: &str = "|x|0|200|-1s|0s|1.5h|1M|30m1h|1month|1ms|9d|0/s|10/20|10/0s|10/1.5h|10k/s|\
    5 per fortnight|5 per month|5 per 1us|5 per calendar-hour|2000000000/s|\
    18446744073709551615 per s|0MiB|1G|1T|99GiB|4/3|0/3|1/3|1/2000|5-1 of 3|2-0 of 3|3-1 of 6|\
    localhost:0|:80|[::1]:0|0.0.0.0:0|[::]:9|::1|10.1.2.3/8|get /x|/users/:id|GET,PUT /a|/a*b|{ip|\
    {}|{other}|a/b|exact|a value that is longer than the 64 bytes which a name or a unit may have";
const OTHER_VALUES: [&str; 7] = ["0", "-1", "440", "660", "999", "18446744073709551615", "1.5"];

/// One setting in a file that is otherwise valid.
#[derive(Clone, Copy)]
struct SettingInFile {
    schema: &'static dyn Names,
    name: &'static str,
}

impl SettingInFile {
    /// The file with `lines` in place of the setting, and the number of the first of them.
    fn file(self, lines: &str) -> (String, usize) {
        let week = "algorithm = \"fixed-window\"\nlimit = \"5 per calendar-week\"";
        let (replaced, needed) = match lines.split(' ').next().expect("a name") {
            "limit" => ("rate", "algorithm = \"fixed-window\""),
            "time_zone" | "week_start" => ("rate", week),
            "deny" | "unlimited" | "concurrency" => ("rate", ""),
            "lease" => ("rate", "concurrency = 10"),
            "algorithm" if lines.contains("limit =") => ("rate", ""),
            "algorithm" if !lines.contains("bucket") => ("rate", "limit = \"5 per 15m\""),
            "queue" => (self.name, "algorithm = \"leaky-bucket\""),
            "missing" | "ipv4_prefix" | "ipv6_prefix" => (self.name, "key = \"{ip}\""),
            "when_late" => (self.name, "overdraft = 8"),
            "unix_group" => (self.name, "unix_mode = 0o660"),
            "lockout_forget_after" => (self.name, "lockout = [\"1m\", \"1h\"]"),
            "columns" | "deny_in_overrides" => (self.name, "customers = \"c.csv\""),
            "plan_attribute" => (self.name, "plan = [{ name = \"pro\", rate = \"5/s\" }]"),
            _ => (self.name, ""),
        };
        file_with(self.schema, replaced, &format!("{lines}\n{needed}"))
    }

    /// Whether `proposal` is valid as whole lines, as the value, or as the unit of a size.
    fn accepts(self, proposal: &str) -> bool {
        let name = self.name;
        let readings = [
            proposal.to_owned(),
            format!("{name} = {proposal}"),
            format!("{name} = \"{proposal}\""),
        ];
        let sizes = [2, 2_000].map(|count| format!("{name} = \"{count}{proposal}\""));
        let sizes = sizes.iter().filter(|_| proposal.ends_with('B'));
        readings.iter().chain(sizes).any(|lines| read(&self.file(lines).0).is_ok())
    }
}

/// Calls `check` with the setting, the line and the errors of each value that is refused.
fn for_each_refusal(mut check: impl FnMut(SettingInFile, usize, &ConfigErrors)) {
    let strings = STRINGS.split('|').map(|text| format!("\"{text}\""));
    let values: Vec<_> = strings.chain(OTHER_VALUES.map(String::from)).collect();
    for schema in SCHEMAS {
        for (name, _) in
            schema.examples().into_iter().filter(|(_, example)| !example.starts_with('['))
        {
            let setting = SettingInFile { schema, name };
            for value in &values {
                // Another descriptor is valid, but breaks the `key` that refers to it.
                let is_entry = name == "descriptor" && value.starts_with('"');
                let value =
                    if is_entry { &format!("[{value}, \"remote_address\"]") } else { value };
                let (text, line) = setting.file(&format!("{name} = {value}"));
                if let Err(errors) = read(&text) {
                    check(setting, line, &errors);
                }
            }
        }
    }
}

/// The texts in backticks in the advice of `message`. Lines that "and" joins are one proposal.
fn proposals(message: &str) -> Vec<String> {
    let advice = message.split_once("; ").or_else(|| message.split_once(": "));
    // Advice that starts with "use" lists the characters of a name.
    let advice = advice.map(|(_, advice)| advice).filter(|advice| !advice.starts_with("use "));
    let advice = advice.unwrap_or_default().replace("` and `", "\n");
    advice.split('`').skip(1).step_by(2).map(String::from).collect()
}

#[test]
fn whatever_an_error_proposes_is_accepted() {
    let mut tried = std::collections::HashSet::new();
    let mut refused = Vec::new();
    for_each_refusal(|setting, _, errors| {
        for proposal in errors.errors().iter().flat_map(|error| proposals(error.message())) {
            let is_new = tried.insert((setting.schema.title(), setting.name, proposal.clone()));
            if is_new && !setting.accepts(&proposal) {
                refused.push(format!("`{proposal}` of {errors}"));
            }
        }
    });
    assert!(refused.is_empty(), "{}", refused.join("\n"));
    assert!(tried.len() > 200, "only {} proposals", tried.len());
}

#[test]
fn the_endpoint_that_a_warning_proposes_ends_the_warning() {
    let warnings = |endpoint: &str| {
        accepted(&format!("paths = \"normal\"\n{ONE_LIMIT}endpoint = \"{endpoint}\"")).warnings
    };
    for endpoint in ["ANY /a", "/a/{rest...}", "/café?x=1", &"//long".repeat(30)] {
        let [warning] = warnings(endpoint).try_into().expect("one warning");
        assert_eq!(warnings(&proposals(&warning)[0]), [""; 0], "{warning}");
    }
}

#[test]
fn every_error_points_to_the_value() {
    for_each_refusal(|setting, line, errors| {
        let before = if errors.to_string().contains("| descriptor = [") { " = [" } else { " = " };
        let column = setting.name.len() + before.len() + 1;
        let position = format!("etc/cluster.toml:{line}:{column}: ");
        assert!(errors.to_string().starts_with(&position), "{position}\n{errors}");
    });
}

#[test]
fn an_error_points_to_the_faulty_one_of_several_values() {
    let over = "[[limit.override]]\ndeny = true";
    let envoy = "[[envoy]]\ndescriptor = 'a'\nkey = '{a}'";
    // `^` marks the expected position.
    for lines in [
        "keys = ['a', ^'', 'b']",
        "keys = [\n'b',\n'a',\n'b',\n^'',\n]",
        "key = '{ip}'\nkeys = '::1'\nipv4_prefix = ^24",
        "key = '{ip}'\ncustomers = 'c.csv'\nipv4_prefix = ^24",
        "^ipv4_prefix = 24",
        "key = '{ip}'\nips = '::/0'\n^missing = 'deny'",
        "ips = ['::/0', ^'64:ff9b::/96']",
        "ips = ['::1', ^'10.1.2.3/8']",
        "key = '*'\nkeys = ^'a'",
        "endpoint = '/a'\nkeys = 'a'\nkey = ^'{a'",
        "attributes = { z = 'a', ^ip = '::1', a = 'b' }",
        "[ban]\nips = ['::1', ^'x']",
        "[[limit]]\nname = 'b'\nburst = 5\nrate = ^'2000000000/s'",
        &format!("endpoint = '/a'\n{over}\nkeys = 'a'\nendpoint = ^'/b'"),
        &format!("attributes = {{ b = '1' }}\n{over}\nattributes = {{ a = '1', ^b = '2' }}"),
        &format!("{over}\nkeys = 'a'\nname = 'x'\n{over}\nkeys = 'b'\nname = ^'x'"),
        &format!("^{over}\nname = 'x'"),
        &format!("{envoy}\nattributes = {{ x = '{{a}}', y = ^'{{b}}' }}"),
        &format!("{envoy}\nattributes = {{ x = '{{a}}', ^'' = 'b' }}"),
    ] {
        let text = format!("{ONE_LIMIT}{lines}");
        let mark = text.lines().enumerate().find_map(|(at, line)| Some((at, line.find('^')?)));
        let (line, column) = mark.expect("a mark");
        let errors = refused(&text.replace('^', "")).to_string();
        assert!(errors.contains(&format!(".toml:{}:{}: ", line + 1, column + 1)), "{errors}");
    }
}
