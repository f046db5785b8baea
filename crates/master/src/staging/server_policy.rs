//! The access rules that a node needs before it serves as the master.

use std::collections::BTreeMap;
use std::io;

use bstr::{BString, ByteSlice};

use crate::Master;
use crate::history::{Contents, Inputs, TreeState, file_of};
use crate::names::this_machine;
use crate::staging::{StagingError, Targets};
use dsau_policy::Outline;
use dsau_policy::facts::HostFacts;
use dsau_transfer::state::Store;

const ENTRY: &str = "cfservd.conf";

impl Master {
    /// `cfservd.conf` and the files that it could import, by their names in `inputs`. With staging they are those of the revision
    /// of this node, otherwise those of the working tree.
    ///
    /// Empty if there is no such file, or if the records are so damaged that nothing is served. Takes no lock.
    pub fn server_policy(&self) -> Result<BTreeMap<BString, Vec<u8>>, StagingError> {
        let targets = match Targets::read(self) {
            Ok(Some(targets)) => targets,
            Ok(None) => return Ok(files(Inputs::directory(&self.tree().join("inputs")))),
            Err(StagingError::Read { source, .. }) if source.kind() == io::ErrorKind::InvalidData => {
                return Ok(BTreeMap::new());
            }
            Err(error) => return Err(error),
        };
        let own_name = targets.registry.own_name(&this_machine(&HostFacts::detect()));
        let own_revision = targets.revision_of(own_name.unwrap_or_default()).number;
        let pushes = self.history_dir();

        // If its own revision is lost, the node still serves the others.
        let mut revisions = [own_revision].into_iter().chain(targets.current().into_iter().rev());
        let load = |number| Store::load::<Option<TreeState>>(&pushes.join(file_of(number)));
        let Some(tree) = revisions.find_map(load) else {
            return Ok(BTreeMap::new());
        };

        let files = files(Inputs::frozen(&tree, &Contents::of(&pushes)));
        let path = format!("inputs/{ENTRY}");
        // If the revision has content for `cfservd.conf` but nothing could be read, the content is damaged.
        if files.is_empty()
            && tree
                .get(path.as_bytes())
                .is_some_and(|object| !object.digest.is_empty())
        {
            let source = io::Error::other("its content in the revision is damaged");
            return Err(StagingError::Read {
                path: path.into(),
                source,
            });
        }
        Ok(files)
    }
}

/// Reads `cfservd.conf` with its imports, and returns the texts of those that lie within `inputs`.
fn files(mut inputs: Inputs<'_>) -> BTreeMap<BString, Vec<u8>> {
    Outline::read(ENTRY, &mut inputs);
    let is_inside = |name: &BString| !name.starts_with(b"/") && name.split_str("/").all(|part| part != b"..");
    inputs.texts.retain(|name, _| is_inside(name));
    inputs.texts
}

#[cfg(test)]
mod tests {
    use crate::staging;
    use crate::testing::Site;

    #[test]
    fn rules_are_those_that_are_served() {
        let site = Site::new();
        site.write("inputs/cfservd.conf", "import: cf.deny");
        site.write("inputs/cf.deny", "# pushed");
        let imported = || site.master.server_policy().unwrap().remove(bstr::BStr::new("cf.deny"));
        assert_eq!(imported().unwrap(), b"# pushed");
        staging::enable(&site.master).unwrap();
        site.write("inputs/cf.deny", "# draft");
        assert_eq!(imported().unwrap(), b"# pushed");
        std::fs::write(site.master.records().join("targets"), "junk").unwrap();
        assert_eq!(imported(), None);
    }
}
