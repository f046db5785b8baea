//! The setting `StrictSite`, which selects the [`SiteRules`].

use bstr::ByteSlice;

use crate::{Context, SiteRules};

pub const STRICT_SITE: &str = "StrictSite";

/// Parses a word such as `on` or `no`. Returns `None` for any other word.
pub(crate) fn switch(word: &[u8]) -> Option<bool> {
    match word.trim().to_ascii_lowercase().as_slice() {
        b"on" | b"true" | b"yes" => Some(true),
        b"off" | b"false" | b"no" => Some(false),
        _ => None,
    }
}

impl Context {
    pub fn site_rules(&self) -> SiteRules {
        if self.get(STRICT_SITE).and_then(|word| switch(&word)) == Some(true) {
            SiteRules::STRICT
        } else {
            SiteRules::default()
        }
    }

    /// The rules by which a statement is read. Unlike [`Context::site_rules`], they also follow a `StrictSite` further down in the file,
    /// where the wizard appends it.
    pub fn rules_for_reading(&self) -> SiteRules {
        if self.is_strict_below {
            SiteRules::STRICT
        } else {
            self.site_rules()
        }
    }
}
