//! Node attributes that stay out of the CIB, and so can be read only with attrd_updater(8).

use std::collections::BTreeMap;

use super::{Engine, EngineError, EngineTool};
use crate::plan::xml::Element;

/// `CRM_EX_USAGE`: the tool does not know an option.
const USAGE: i32 = 64;

impl Engine<'_> {
    /// Sets an attribute of this node that is not written to the CIB, and so causes no transition.
    pub fn set_private_attribute(&self, name: &str, value: &str) -> Result<(), EngineError> {
        let args = ["--name", name, "--private", "--update", value];
        self.tool(EngineTool::AttrdUpdater, &args, "").map(drop)
    }

    /// As [`Self::set_private_attribute`], for another node.
    pub fn set_private_attribute_of(&self, node: &str, name: &str, value: &str) -> Result<(), EngineError> {
        let args = ["--name", name, "--node", node, "--private", "--update", value];
        self.tool(EngineTool::AttrdUpdater, &args, "").map(drop)
    }

    /// The values of such an attribute, by node.
    pub fn private_attribute(&self, name: &str) -> Result<BTreeMap<String, String>, EngineError> {
        let tool = EngineTool::AttrdUpdater;
        let query = ["--name", name, "--query", "--all"];
        // XML is preferred, because from Pacemaker 2.1.8 on the text form is ambiguous: it escapes quotes but not backslashes. Versions
        // that reject the option for XML escape nothing, so their text form is safe to read.
        match self.tool(tool, &[&query[..], &["--output-as=xml"]].concat(), "") {
            Err(EngineError::Failed { status: USAGE, .. }) => Ok(from_text(&self.tool(tool, &query, "")?)),
            xml => {
                let result = Element::parse(&xml?).map_err(|why| EngineError::answer(tool, why))?;
                Ok(from_xml(&result))
            }
        }
    }
}

/// The elements `<attribute name="NAME" value="VALUE" host="NODE"/>`.
fn from_xml(result: &Element) -> BTreeMap<String, String> {
    let pair = |attribute: &Element| Some((attribute.get("host")?.to_string(), attribute.get("value")?.to_string()));
    result
        .children
        .iter()
        .filter(|child| child.name == "attribute")
        .filter_map(pair)
        .collect()
}

/// The lines `name="NAME" host="NODE" value="VALUE"`.
fn from_text(output: &str) -> BTreeMap<String, String> {
    let pair = |line: &str| {
        let (node, value) = line.split_once("\" host=\"")?.1.split_once("\" value=\"")?;
        Some((node.to_string(), value.strip_suffix('"')?.to_string()))
    };
    output.lines().filter_map(pair).collect()
}

/// Writes the characters outside of ASCII in a JSON text as `\uXXXX`. Some versions of Pacemaker damage them.
pub(crate) fn escape_non_ascii(json: &str) -> String {
    let mut escaped = String::new();
    for unit in json.encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte) if byte.is_ascii() => escaped.push(char::from(byte)),
            _ => escaped.push_str(&format!("\\u{unit:04x}")),
        }
    }
    escaped
}

/// Whether an attribute is really set. attrd_updater(8) also lists an attribute that was deleted, with an empty value or `(null)`.
pub(crate) fn has_value(value: &str) -> bool {
    !["", "(null)"].contains(&value)
}
