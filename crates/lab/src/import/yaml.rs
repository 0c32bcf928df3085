//! Parses YAML into a tree with line numbers, bounded in size and depth.
//!
//! The parser resolves anchors, aliases and merge keys (`<<`). The caller interprets scalars.

use std::collections::{HashMap, HashSet};

use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, Span, StrInput};

/// Deepest nesting.
pub(super) const DEPTH_MAX: usize = 64;
/// The most nodes that anchors and aliases may copy, about 30 for each possible limit. Without a
/// bound, a short text could exhaust memory.
const COPIES_MAX: usize = 2_000_000;

/// The key that merges another mapping into this one.
const MERGE: &str = "<<";

/// A value and its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct YamlNode {
    /// Line where it begins, from 1.
    pub(super) line: usize,
    pub(super) kind: YamlValue,
    /// The number of nodes in this subtree, including itself.
    size: usize,
}

/// The content of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum YamlValue {
    /// An omitted value, `null` or `~`.
    Null,
    /// A string, number or boolean, as written.
    Text(String),
    /// A list.
    List(Vec<YamlNode>),
    /// A mapping with unique keys, in source order.
    Table(Vec<(String, YamlNode)>),
}

impl YamlNode {
    /// Returns the value of key `name`, unless it is absent or null or this node is not a mapping.
    pub(super) fn at(&self, name: &str) -> Option<&Self> {
        let YamlValue::Table(entries) = &self.kind else { return None };
        let found = entries.iter().find(|(own, _)| own == name)?;
        Some(&found.1).filter(|node| node.kind != YamlValue::Null)
    }

    /// Returns the scalar, if this node is one.
    pub(super) fn text(&self) -> Option<&str> {
        if let YamlValue::Text(text) = &self.kind { Some(text) } else { None }
    }
}

/// A syntax error or an exceeded bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct YamlError {
    /// Line, from 1.
    pub(super) line: usize,
    pub(super) message: String,
}

/// Yields the documents of `text` that are not empty.
///
/// An error is the last item: invalid YAML, a duplicate or non-scalar key, or excessive size or
/// depth.
pub(super) fn documents(text: &str) -> impl Iterator<Item = Result<YamlNode, YamlError>> {
    let parser = Parser::new_from_str(text);
    let mut reader = Some(YamlReader { parser, anchors: HashMap::new(), copies: 0 });
    std::iter::from_fn(move || {
        let document = reader.as_mut()?.document().transpose();
        if !matches!(document, Some(Ok(_))) {
            reader = None;
        }
        document
    })
}

struct YamlReader<'t> {
    parser: Parser<'t, StrInput<'t>>,
    anchors: HashMap<usize, YamlNode>,
    copies: usize,
}

impl<'t> YamlReader<'t> {
    fn document(&mut self) -> Result<Option<YamlNode>, YamlError> {
        loop {
            match self.next()?.0 {
                Event::StreamEnd => return Ok(None),
                Event::DocumentStart(_) => {
                    let document = self.node(0)?;
                    // Text after the value is an error of this document, not of the next.
                    self.next()?;
                    if document.kind != YamlValue::Null {
                        return Ok(Some(document));
                    }
                }
                _ => {}
            }
        }
    }

    fn next(&mut self) -> Result<(Event<'t>, Span), YamlError> {
        match self.parser.next_event() {
            Some(event) => event.map_err(YamlError::from),
            None => Err(YamlError { line: 1, message: "unexpected end of input".into() }),
        }
    }

    fn node(&mut self, depth: usize) -> Result<YamlNode, YamlError> {
        let (event, span) = self.next()?;
        self.node_of(event, &span, depth)
    }

    fn node_of(
        &mut self,
        event: Event<'t>,
        span: &Span,
        depth: usize,
    ) -> Result<YamlNode, YamlError> {
        let line = line_of(span);
        if depth > DEPTH_MAX {
            let message = format!("it is nested deeper than {DEPTH_MAX}");
            return Err(YamlError { line, message });
        }
        let (kind, anchor) = match event {
            Event::Alias(anchor) => {
                let node = self.anchors.get(&anchor).cloned();
                let Some(node) = node else {
                    let message = "an alias refers to its own ancestor".to_owned();
                    return Err(YamlError { line, message });
                };
                self.count_copies(node.size, line)?;
                return Ok(YamlNode { line, ..node });
            }
            Event::Scalar(text, style, anchor, _) => (kind_of(&text, style), anchor),
            Event::SequenceStart(anchor, _) => (YamlValue::List(self.list(depth)?), anchor),
            Event::MappingStart(anchor, _) => (YamlValue::Table(self.table(depth)?), anchor),
            _ => (YamlValue::Null, 0),
        };
        let node = YamlNode { line, size: 1 + size_within(&kind), kind };
        if anchor > 0 {
            self.count_copies(node.size, line)?;
            self.anchors.insert(anchor, node.clone());
        }
        Ok(node)
    }

    fn list(&mut self, depth: usize) -> Result<Vec<YamlNode>, YamlError> {
        let mut list = Vec::new();
        loop {
            let (event, span) = self.next()?;
            if event == Event::SequenceEnd {
                return Ok(list);
            }
            list.push(self.node_of(event, &span, depth + 1)?);
        }
    }

    fn table(&mut self, depth: usize) -> Result<Vec<(String, YamlNode)>, YamlError> {
        let (mut table, mut merged, mut names) = (Vec::new(), Vec::new(), HashSet::new());
        loop {
            let (event, span) = self.next()?;
            if event == Event::MappingEnd {
                break;
            }
            let name = self.node_of(event, &span, depth + 1)?;
            let YamlValue::Text(text) = name.kind else {
                let message = "the key before a `:` is not a scalar".to_owned();
                return Err(YamlError { line: name.line, message });
            };
            let value = self.node(depth + 1)?;
            if text == MERGE {
                merge(&mut merged, value)?;
            } else if !names.insert(text.clone()) {
                let message = format!("`{}` appears twice in a table", text.escape_debug());
                return Err(YamlError { line: name.line, message });
            } else {
                table.push((text, value));
            }
        }
        table.extend(merged.into_iter().filter(|(name, _)| names.insert(name.clone())));
        Ok(table)
    }

    fn count_copies(&mut self, nodes: usize, line: usize) -> Result<(), YamlError> {
        self.copies = self.copies.saturating_add(nodes);
        if self.copies <= COPIES_MAX {
            return Ok(());
        }
        let message = format!("its aliases expand to more than {COPIES_MAX} values");
        Err(YamlError { line, message })
    }
}

/// Appends the entries of `node`, a mapping or a list of mappings.
fn merge(table: &mut Vec<(String, YamlNode)>, node: YamlNode) -> Result<(), YamlError> {
    match node.kind {
        YamlValue::Table(entries) => {
            table.extend(entries);
            Ok(())
        }
        YamlValue::List(nodes) if nodes.iter().all(|it| matches!(it.kind, YamlValue::Table(_))) => {
            nodes.into_iter().try_for_each(|node| merge(table, node))
        }
        _ => {
            let message = format!("the value of `{MERGE}` is not a table");
            Err(YamlError { line: node.line, message })
        }
    }
}

fn kind_of(text: &str, style: ScalarStyle) -> YamlValue {
    let is_null = matches!(text, "" | "~" | "null" | "Null" | "NULL");
    if style == ScalarStyle::Plain && is_null {
        YamlValue::Null
    } else {
        YamlValue::Text(text.into())
    }
}

fn size_within(kind: &YamlValue) -> usize {
    match kind {
        YamlValue::Null | YamlValue::Text(_) => 0,
        YamlValue::List(nodes) => nodes.iter().map(|node| node.size).sum(),
        YamlValue::Table(entries) => entries.iter().map(|(_, node)| node.size).sum(),
    }
}

fn line_of(span: &Span) -> usize {
    span.start.line()
}

impl From<ScanError> for YamlError {
    fn from(error: ScanError) -> Self {
        Self { line: error.marker().line(), message: error.info().to_owned() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<YamlNode>, YamlError> {
        documents(text).collect()
    }

    fn document(text: &str) -> YamlNode {
        read(text).unwrap_or_else(|error| panic!("{error:?}\n{text}")).remove(0)
    }

    fn text_at<'n>(node: &'n YamlNode, path: &[&str]) -> Option<&'n str> {
        path.iter().try_fold(node, |node, name| node.at(name))?.text()
    }

    #[test]
    fn texts_lists_and_tables_have_their_lines() {
        let read = document("a: 1\nb:\n  - c: \"x y\"\n    d: ~\n  - [e, 'null']\n");
        assert_eq!(text_at(&read, &["a"]), Some("1"));
        let YamlValue::List(list) = &read.at("b").expect("a list").kind else { panic!("{read:?}") };
        assert_eq!((list[0].line, text_at(&list[0], &["c"])), (3, Some("x y")));
        assert_eq!(list[0].at("d"), None);
        let YamlValue::List(inner) = &list[1].kind else { panic!("{list:?}") };
        assert_eq!(inner[1].kind, YamlValue::Text("null".into()), "it is quoted");
        assert_eq!(documents("").next(), None);
        assert_eq!(documents("# no more\n").next(), None);
    }

    #[test]
    fn aliases_and_merged_tables_are_resolved() {
        let text = "base: &base\n  unit: day\n  n: 1\none:\n  <<: *base\n  n: 2\n\
                    two:\n  <<: [{n: 3}, *base]\nsame: *base\n";
        let read = document(text);
        let at = |path: &[&str]| text_at(&read, path).map(ToOwned::to_owned);
        assert_eq!(
            (at(&["one", "unit"]), at(&["one", "n"])),
            (Some("day".into()), Some("2".into()))
        );
        assert_eq!(
            (at(&["two", "unit"]), at(&["two", "n"])),
            (Some("day".into()), Some("3".into()))
        );
        assert_eq!(at(&["same", "n"]), Some("1".into()));
    }

    #[test]
    fn a_second_document_is_seen() {
        assert_eq!(read("a: 1\n---\nb: 2\n").expect("YAML")[1].line, 3);
        assert_eq!(read("---\na: 1\n...\n").expect("YAML").len(), 1);
    }

    #[test]
    fn rejects_invalid_yaml_with_its_line() {
        for (text, line) in [
            ("a: 1\nb: [", 3),
            ("a: 1\na: 2\n", 2),
            ("? [a]\n: 1\n", 1),
            ("a: 1\n<<: 2\n", 2),
            ("a: &a [*a]\n", 1),
        ] {
            let error = read(text).expect_err(text);
            assert!(error.line <= line, "{text:?}: {error:?}");
        }
    }

    /// A few lines of aliases can expand exponentially.
    #[test]
    fn size_and_depth_are_bounded() {
        let mut bomb = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for level in 1..20 {
            let before = format!("*a{}", level - 1);
            let repeated = vec![before; 10].join(", ");
            bomb.push_str(&format!("a{level}: &a{level} [{repeated}]\n"));
        }
        let error = read(&bomb).expect_err("too large");
        assert!(error.message.contains("2000000"), "{error:?}");
        let deep = format!("{}{}", "[".repeat(70), "]".repeat(70));
        assert!(read(&deep).expect_err("too deep").message.contains("64"));
        assert!(read(&format!("{}{}", "[".repeat(60), "]".repeat(60))).is_ok());
    }

    proptest::proptest! {
        #[test]
        fn no_text_panics(text in "[ab:\\-\\[\\]{}&*<'\" \n#|>!?,~]{0,40}") {
            let _ = read(&text);
        }
    }
}
