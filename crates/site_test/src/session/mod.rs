//! One call of cftest.
//!
//! | file | owns |
//! |---|---|
//! | `options` | what the call asks for |
//! | `labs` | the labs of a test, and those that were kept |
//! | `order` | the order of the steps, and which hosts take each |

mod labs;
mod options;
mod order;

use crate::containers::Images;
use crate::error::TestError;
use crate::report::TestReport;
use crate::subject::{SiteTree, Subject};
pub use options::{Options, Session};
use order::Test;

impl Session<'_> {
    /// Runs the test of a site, or that of each case of a role, and passes each report on as soon as it is complete.
    pub fn run(&self, conclude: &mut dyn FnMut(TestReport)) -> Result<(), TestError> {
        let scratch = self.engine.claim_new()?.for_files()?;
        let mut images = Images::new(self.engine, self.observer);
        let mut run = |tree: &SiteTree, case: Option<String>| {
            Test::new(self, tree, &scratch.dir, case)
                .run(&mut images)
                .map(&mut *conclude)
        };

        let role = match self.subject {
            Subject::Site(tree) => return run(tree, None),
            Subject::Role(role) => role,
        };
        let mut cases = role.cases(&scratch.dir.join("role"))?;
        if let Some(case) = &self.options.case {
            let names: Vec<_> = cases.iter().flatten().map(String::as_str).collect();
            if !names.contains(&case.as_str()) {
                let hint = (!names.is_empty()).then(|| format!("it has {}", names.join(", ")));
                return Err(TestError::usage(format_args!("the role has no case {case}")).with_hint(hint));
            }
            cases = vec![Some(case.clone())];
        }
        for (number, case) in cases.iter().enumerate() {
            let tree = role.site(case.as_deref(), &scratch.dir.join(format!("case-{number}")))?;
            for note in tree.habits() {
                self.observer.note(&note);
            }
            run(&tree, Some(role.label(case.as_deref())))?;
        }
        Ok(())
    }
}
