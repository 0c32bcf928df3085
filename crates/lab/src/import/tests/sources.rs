//! Files as generators write them, and inside Kubernetes manifests.

use super::*;

fn file(domain: &str) -> String {
    format!(
        "domain: {domain}\ndescriptors:\n- key: a\n  rate_limit: {{unit: day, requests_per_unit: 8}}\n"
    )
}

fn config_map(name: &str, text: &str) -> String {
    let text = text.replace('\n', "\n    ");
    format!("kind: ConfigMap\nmetadata: {{name: {name}}}\ndata:\n  f.yaml: |\n    {text}\n")
}

/// The limits of an import that reports nothing.
fn limit_names(text: &str) -> Vec<String> {
    let imported = import(text);
    assert_eq!(messages(&imported), [""; 0], "{text}");
    config(&imported).plan.limits().iter().map(|limit| limit.name().to_string()).collect()
}

#[test]
fn settings_that_do_nothing_are_not_reported() {
    let text = "
name: listener
domain: d
descriptors:
- key: a
  name: label
  value: ''
  rate_limit: {unit: DAY, requests_per_unit: 8, name: '', replaces: [], shadow_mode: false}
  descriptors: null
  metadata: {}
  quota_mode: false
  share_threshold: False
  detailed_metric: no
  value_to_metric:
";
    assert_eq!(limit_names(text), ["d:a"]);
    assert!(!import(&format!("{text}  enabled: false\n")).is_equivalent());
}

#[test]
fn only_a_second_document_with_content_is_reported() {
    assert_eq!(limit_names(&format!("---\n{}---\n# The end.\n", file("d"))), ["d:a"]);
    for second in [&file("e"), "a: ["] {
        let imported = import(&format!("{}---\n{second}", file("d")));
        assert!(imported.limits == 1 && messages(&imported)[0].contains("a second document"));
    }
}

#[test]
fn counts_are_integers_of_yaml() {
    for count in ["+8", "010", "0o10", "0x8", "0b10_00"] {
        assert_eq!(import(&file("d").replace('8', count)), import(&file("d")), "{count}");
    }
}

#[test]
fn reads_the_config_maps_of_a_manifest_and_skips_the_rest() {
    let documents = [
        "# An empty template.\n".to_owned(),
        "kind: Service\nspec: {ports: [{port: 8081}]}\n".to_owned(),
        config_map("first", &file("d")),
        config_map("dns", "domain: example.org"),
        config_map("script", "[ -f x ] && echo: {"),
        config_map("second", &file("e")),
        file("f"),
    ];
    assert_eq!(limit_names(&documents[2]), ["d:a"]);
    assert_eq!(limit_names(&documents.join("---\n")), ["d:a", "e:a", "f:a"]);
}

#[test]
fn reads_lists_of_config_maps() {
    let marked = format!("\u{feff}{}", file("e"));
    let data = json!({ "d.yaml": file("d"), "e.yaml": marked, "LOG_LEVEL": "debug" });
    for list in [
        json!({ "kind": "List", "items": [{ "kind": "ConfigMap", "data": data }] }),
        json!({ "kind": "ConfigMapList", "items": [{}, { "data": data }] }),
    ] {
        assert_eq!(
            limit_names(&format!("{list:#}").replace('\u{feff}', r"\uFEFF")),
            ["d:a", "e:a"]
        );
    }
}

#[test]
fn messages_name_the_file_in_the_config_map() {
    let error = |text: &str| envoy(&[ImportSource { name: "c.yaml", text }]).expect_err(text);
    let good = config_map("m", &file("d"));
    assert!(
        messages(&import(&good.replace("day", "eon")))[0].starts_with("c.yaml[m/f.yaml]:4: a: ")
    );
    for (from, to, why) in [
        ("8}", "8]", ":4: invalid YAML"),
        ("domain", "Domain", ": there is no `domain`"),
        ("|", "", ": it is a table instead of text"),
        ("8", "9", ": the domain `d` also appears"),
    ] {
        let error = error(&format!("{good}---\n{}", good.replace(from, to)));
        assert!(error.starts_with(&format!("c.yaml[m/f.yaml]{why}")), "{error}");
    }
    assert!(error("kind: Deployment\n").contains("kubectl get configmap"));
}

#[test]
fn a_file_under_binary_data_is_reported() {
    let text = config_map("a", &file("d")) + "binaryData: {logo.png: AAAA, more.yaml: AAAA}\n";
    let imported = import(&text);
    assert!(!imported.is_equivalent());
    assert!(matches!(&messages(&imported)[..], [only] if only.contains("[a/more.yaml]")));
}
