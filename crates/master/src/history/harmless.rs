//! Spares the check of a push from reading files a second time. A content is *harmless* if no check of golden files can find anything in it.
//! That is decided while the content is stored, and remembered until the process ends.

use std::collections::HashSet;
use std::io::{self, Read};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use dsau_policy::{LINTED_BYTES, may_have_finding};

/// The digests of the contents that are known to be harmless. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct HarmlessContents(Arc<Mutex<HashSet<String>>>);

impl HarmlessContents {
    /// Passes a content to `store`, which must read all of it and return its digest and size.
    pub(super) fn inspect(
        &self,
        content: &mut dyn Read,
        store: impl FnOnce(&mut dyn Read) -> io::Result<(String, u64)>,
    ) -> io::Result<(String, u64)> {
        let mut reader = BeginningReader {
            content,
            beginning: Vec::new(),
        };
        let (digest, size) = store(&mut reader)?;
        if !may_have_finding(&reader.beginning) {
            self.digests().insert(digest.clone());
        }
        Ok((digest, size))
    }

    /// False also for a content that this process has not stored.
    pub fn contains(&self, digest: &str) -> bool {
        self.digests().contains(digest)
    }

    fn digests(&self) -> MutexGuard<'_, HashSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Keeps a copy of as many bytes as the checks look at.
struct BeginningReader<'a> {
    content: &'a mut dyn Read,
    beginning: Vec<u8>,
}

impl Read for BeginningReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.content.read(buffer)?;
        let room = LINTED_BYTES as usize - self.beginning.len();
        self.beginning.extend_from_slice(&buffer[..count.min(room)]);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Site;

    #[test]
    fn stored_content_is_judged_as_the_check_would() {
        let padded = |bytes: u64| format!("{}{{{{ port }}}}", " ".repeat(bytes as usize));
        let cases = [
            ("plain\n".to_string(), true),
            ("#!/bin/sh\r\n".to_string(), false),
            (padded(LINTED_BYTES - 2), false),
            (padded(LINTED_BYTES - 1), true),
        ];
        let site = Site::new();
        for (number, (text, _)) in cases.iter().enumerate() {
            site.write(&format!("master_files/all/{number}"), text);
        }
        site.record();

        let harmless = site.master.contents().harmless;
        for (text, is_harmless) in cases {
            assert_eq!(harmless.contains(&blake3::hash(text.as_bytes()).to_hex()), is_harmless);
        }
    }
}
