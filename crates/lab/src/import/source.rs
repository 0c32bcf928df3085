//! Finds the files of Envoy's reference service in a source, which is either such a file or a
//! Kubernetes manifest with ConfigMaps.

use super::ImportSource;
use super::finding::{ImportFindings, SourceLocation};
use super::reference::{self, Domain};
use super::yaml::{self, YamlError, YamlNode, YamlValue};

/// Reads all domains of `source`.
///
/// # Errors
/// It is not YAML, or has no domain.
pub(super) fn read(
    source: &ImportSource<'_>,
    findings: &mut ImportFindings,
) -> Result<Vec<Domain>, String> {
    let file = source.name;
    let mut documents = yaml::documents(source.text).peekable();
    let is_object = |node: &YamlNode| node.at("kind").is_some() && node.at("domain").is_none();
    if !matches!(documents.peek(), Some(Ok(first)) if is_object(first)) {
        return Ok(vec![read_file(file, documents, findings)?]);
    }
    let mut reader = ManifestReader { file, findings, domains: Vec::new() };
    for document in documents {
        reader.read_object(&document.map_err(|error| invalid(file, &error))?)?;
    }
    if reader.domains.is_empty() {
        return Err(format!(
            "{file}: no ConfigMap in it has a file with `descriptors` under `data`; pass the \
             ConfigMap that the rate limit service mounts, from `kubectl get configmap NAME -o yaml`"
        ));
    }
    Ok(reader.domains)
}

struct ManifestReader<'m> {
    file: &'m str,
    findings: &'m mut ImportFindings,
    domains: Vec<Domain>,
}

impl ManifestReader<'_> {
    fn read_object(&mut self, object: &YamlNode) -> Result<(), String> {
        match object.at("kind").and_then(YamlNode::text) {
            Some("List" | "ConfigMapList") => {
                if let Some(YamlNode { kind: YamlValue::List(items), .. }) = object.at("items") {
                    items.iter().try_for_each(|item| self.read_object(item))?;
                }
            }
            None if object.at("descriptors").is_some() => {
                self.domains.push(reference::read(self.file, object, self.findings)?);
            }
            // The items of a `ConfigMapList` need no `kind`.
            Some("ConfigMap") | None => self.read_config_map(object)?,
            Some(_) => {}
        }
        Ok(())
    }

    /// Reads the service's files, and skips those of other programs.
    fn read_config_map(&mut self, map: &YamlNode) -> Result<(), String> {
        let name = map.at("metadata").and_then(|it| it.at("name")?.text()).unwrap_or("ConfigMap");
        let manifest = self.file;
        let files = |table| {
            let entries = match map.at(table) {
                Some(YamlNode { kind: YamlValue::Table(entries), .. }) => &entries[..],
                _ => &[],
            };
            entries.iter().map(|(key, value)| {
                (format!("{manifest}[{}/{}]", name.escape_debug(), key.escape_debug()), value)
            })
        };
        for (file, value) in files("binaryData") {
            if file.ends_with(".yaml]") || file.ends_with(".yml]") {
                let location = SourceLocation { file, line: value.line, path: String::new() };
                self.findings.differs(&location, "it is base64; decode it, and pass it as a file");
            }
        }
        for (file, value) in files("data") {
            if value.at("descriptors").is_some() {
                return Err(format!(
                    "{file}: it is a table instead of text; write `|` after its name"
                ));
            }
            let Some(text) = value.text() else { continue };
            let mut documents = yaml::documents(text.trim_start_matches('\u{feff}')).peekable();
            // The search for a word finds a damaged file too, whose limits must not vanish silently.
            if text.contains("requests_per_unit")
                || matches!(documents.peek(), Some(Ok(first)) if first.at("descriptors").is_some())
            {
                self.domains.push(read_file(&file, documents, self.findings)?);
            }
        }
        Ok(())
    }
}

fn read_file(
    file: &str,
    mut documents: impl Iterator<Item = Result<YamlNode, YamlError>>,
    findings: &mut ImportFindings,
) -> Result<Domain, String> {
    let first = documents.next().ok_or_else(|| format!("{file}: there is no `domain` in it"))?;
    let domain = reference::read(file, &first.map_err(|error| invalid(file, &error))?, findings)?;
    if let Some(Ok(YamlNode { line, .. }) | Err(YamlError { line, .. })) = documents.next() {
        let location = SourceLocation { file: file.into(), line, path: String::new() };
        findings
            .differs(&location, "a second document; only the first is read, as in Envoy's service");
    }
    Ok(domain)
}

fn invalid(file: &str, error: &YamlError) -> String {
    format!("{file}:{}: invalid YAML: {}", error.line, error.message)
}
