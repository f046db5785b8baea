//! XML elements with attributes and children; Pacemaker's configuration has no text between them.

use std::fmt;

use quick_xml::Reader;
use quick_xml::escape::{escape, unescape};
use quick_xml::events::{BytesStart, Event};

/// Deeper nesting is refused.
const DEPTH_MAX: usize = 64;

/// XML that is malformed, or is not the expected document.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct XmlError(String);

impl XmlError {
    pub(crate) fn new(why: impl fmt::Display) -> XmlError {
        XmlError(why.to_string())
    }
}

/// An element.
#[derive(Clone, Debug)]
pub(crate) struct Element {
    pub name: String,
    pub attributes: Vec<(String, String)>,
    pub children: Vec<Element>,
}

/// Equal with the same attributes in any order, and equal children in the same order.
impl PartialEq for Element {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
            && self.attributes.len() == other.attributes.len()
            && self
                .attributes
                .iter()
                .all(|attribute| other.attributes.contains(attribute))
            && self.children == other.children
    }
}

impl Element {
    pub fn new(name: &str) -> Self {
        Element {
            name: name.to_string(),
            attributes: Vec::new(),
            children: Vec::new(),
        }
    }

    /// An element with an id.
    pub fn with_id(name: &str, id: impl fmt::Display) -> Self {
        Element::new(name).set("id", id)
    }

    /// The element with one more attribute.
    pub fn set(mut self, name: &str, value: impl fmt::Display) -> Self {
        self.attributes.push((name.to_string(), value.to_string()));
        self
    }

    /// The element with more children.
    pub fn with(mut self, children: impl IntoIterator<Item = Element>) -> Self {
        self.children.extend(children);
        self
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.attributes
            .iter()
            .find(|(other, _)| other == name)
            .map(|(_, value)| value.as_str())
    }

    pub fn id(&self) -> &str {
        self.get("id").unwrap_or_default()
    }

    /// The first child of this name.
    pub fn child(&self, name: &str) -> Option<&Element> {
        self.children.iter().find(|child| child.name == name)
    }

    /// A set of name-value pairs, such as `meta_attributes`; none without pairs.
    pub fn pairs<N: fmt::Display, V: fmt::Display>(
        name: &str,
        id: &str,
        pairs: impl IntoIterator<Item = (N, V)>,
    ) -> Option<Element> {
        let pair = |(name, value): (N, V)| {
            let pair = Element::with_id("nvpair", format!("{id}-{name}"));
            pair.set("name", name).set("value", value)
        };
        let pairs: Vec<Element> = pairs.into_iter().map(pair).collect();
        (!pairs.is_empty()).then(|| Element::with_id(name, id).with(pairs))
    }

    /// Reads a document.
    pub fn parse(text: &str) -> Result<Element, XmlError> {
        let mut reader = Reader::from_str(text);
        // The elements whose end tag is still to come, outermost first. A finished element becomes a child of the last of them; if there
        // is none, it is the root.
        let mut open: Vec<Element> = Vec::new();
        loop {
            let closed = match reader.read_event().map_err(XmlError::new)? {
                Event::Start(start) => {
                    open.push(element(&start)?);
                    if open.len() > DEPTH_MAX {
                        return Err(XmlError::new("elements are nested too deeply"));
                    }
                    continue;
                }
                Event::Empty(start) => element(&start)?,
                Event::End(_) => open.pop().ok_or(XmlError::new("unmatched end tag"))?,
                Event::Eof => return Err(XmlError::new("unexpected end of the document")),
                _ => continue,
            };
            match open.last_mut() {
                Some(parent) => parent.children.push(closed),
                None => return Ok(closed),
            }
        }
    }

    fn write(&self, f: &mut fmt::Formatter<'_>, depth: usize) -> fmt::Result {
        let indent = depth * 2;
        write!(f, "{:indent$}<{}", "", self.name)?;
        for (name, value) in &self.attributes {
            write!(f, " {name}=\"{}\"", escape(value.as_str()))?;
        }
        if self.children.is_empty() {
            return writeln!(f, "/>");
        }
        writeln!(f, ">")?;
        self.children.iter().try_for_each(|child| child.write(f, depth + 1))?;
        writeln!(f, "{:indent$}</{}>", "", self.name)
    }
}

fn element(start: &BytesStart<'_>) -> Result<Element, XmlError> {
    let mut element = Element::new(start.name().as_ref());
    for attribute in start.attributes() {
        let attribute = attribute.map_err(XmlError::new)?;
        let value = unescape(&attribute.value).map_err(XmlError::new)?;
        element
            .attributes
            .push((attribute.key.as_ref().to_string(), value.into_owned()));
    }
    Ok(element)
}

impl fmt::Display for Element {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, 0)
    }
}
