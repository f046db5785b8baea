//! The output of `systemctl show`.

use std::collections::BTreeMap;

/// The properties of one unit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnitProperties(BTreeMap<String, Vec<String>>);

impl UnitProperties {
    pub fn parse<'a>(lines: impl IntoIterator<Item = &'a str>) -> Self {
        let mut properties = UnitProperties::default();
        for (name, value) in lines.into_iter().filter_map(|line| line.split_once('=')) {
            properties.0.entry(name.into()).or_default().push(value.into());
        }
        properties
    }

    /// A property such as `ExecStart` has a line for each of its values.
    pub fn values(&self, property: &str) -> &[String] {
        self.0.get(property).map_or(&[], Vec::as_slice)
    }

    /// The first value. It is empty if the unit lacks the property.
    pub fn text(&self, property: &str) -> &str {
        self.values(property).first().map_or("", String::as_str)
    }
}
