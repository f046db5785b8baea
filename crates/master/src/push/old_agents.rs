//! What the dsau of an old host or cluster node lacks, and the check that stops a push which needs it there.
//!
//! The master recognizes an old version by its last report, so a host that has never reported passes. `cfservd` still refuses an agent
//! without roles if its host has one, and an agent that cannot parse `drain=` keeps its last policy.

use std::collections::BTreeSet;

use bstr::{BStr, BString, ByteSlice};

use super::{Operator, PushError, Request};
use crate::downloads;
use crate::fleet::{Feature, NewestReports, RunReport};
use crate::history::{TreeState, class_of};
use crate::registry::Registry;
use crate::registry::access::Site;
use crate::staging::{Staging, StagingError};
use dsau_base::template::{MAX_BYTES, uses_newer_helper};
use dsau_base::text::normalized_host_name;
use dsau_policy::data::TEMPLATE_SUFFIX;
use dsau_policy::facts::{CODENAME, DATABASES_CLASS, RELEASES_CLASS, ROLES_CLASS, WHEN_CLASS};
use dsau_policy::role_paths::{RolePart, RolePath, description_of_role};
use dsau_policy::{HostClasses, KnownHost, Membership, Outline, Section, WHEN};

/// Something that older versions lack.
#[derive(Debug)]
pub struct Lack {
    /// The refusal, which the names of the hosts follow.
    pub message: &'static str,
    /// What helps besides an upgrade.
    pub remedy: &'static str,
    feature: Feature,
    /// Whether the pushed tree uses it at all.
    is_used: fn(&Uses<'_>) -> bool,
    /// Whether this host of the push needs it. `None` if the nodes of the master's cluster need it, since each can become the master.
    is_needed: Option<fn(&Uses<'_>, &Site<'_>, KnownHost<'_>) -> bool>,
}

const REPORT: &str = "and have them report with 'cfrun --no-freeze'";

/// The first row that applies refuses the push.
const LACKS: &[Lack] = &[
    // An old agent would take a derived value for a table, and a rule would use the key of that table as its text.
    Lack {
        message: "these hosts would get a file with derived values, but their dsau is too old for that",
        remedy: REPORT,
        feature: Feature::DERIVED_VALUES,
        is_used: |uses| !uses.with_formulas.is_empty(),
        is_needed: Some(|uses, site, host| uses.is_any_served(&uses.with_formulas, site, host)),
    },
    // As the master, an old node would serve all roles to all hosts, and no download.
    Lack {
        message: "these nodes can become the master, but their dsau is too old for downloads and roles",
        remedy: REPORT,
        feature: Feature::ROLES,
        is_used: |uses| !uses.outline.roles().is_empty() || uses.has_downloads,
        is_needed: None,
    },
    Lack {
        message: "these hosts would get a role, but their dsau is too old for roles",
        remedy: REPORT,
        feature: Feature::ROLES,
        is_used: |uses| !uses.outline.roles().is_empty(),
        is_needed: Some(|_, site, host| site.role_of_old_agent(host).is_some()),
    },
    Lack {
        message: "these hosts would read a rule with drain=, but their dsau is too old for it",
        remedy: "or move the rule to a file that they do not import",
        feature: Feature::ROLES,
        is_used: |uses| uses.outline.has_attribute("drain"),
        is_needed: Some(|uses, site, host| {
            uses.reads(ROLES_CLASS, site, host, |classes| {
                uses.outline.reads_attribute("drain", classes)
            })
        }),
    },
    // As the master, an old node would neither check the values nor keep these roles from old agents.
    Lack {
        message: "these nodes can become the master, but their dsau is too old for roles with role.toml",
        remedy: REPORT,
        feature: Feature::ROLE_DESCRIPTIONS,
        is_used: |uses| uses.described_roles.iter().any(|role| uses.outline.uses_role(role)),
        is_needed: None,
    },
    Lack {
        message: "these hosts would get a role with role.toml, but their dsau is too old for that",
        remedy: REPORT,
        feature: Feature::ROLE_DESCRIPTIONS,
        is_used: |uses| !uses.described_roles.is_empty(),
        is_needed: Some(|uses, site, host| {
            site.access(host)
                .roles(uses.outline)
                .any(|role| uses.described_roles.contains(role))
        }),
    },
    Lack {
        message: "these nodes can become the master, but their dsau is too old for built releases, and for downloads with exclude, \
                  initial or decompress",
        remedy: REPORT,
        feature: Feature::RELEASES,
        is_used: |uses| uses.outline.has_section(Section::Releases) || uses.has_newer_keys,
        is_needed: None,
    },
    // An old agent would install a built release in the running tree, and would overwrite the initial members.
    Lack {
        message: "these hosts would read a rule in releases: or get a download with initial, but their dsau is too old for that",
        remedy: REPORT,
        feature: Feature::RELEASES,
        is_used: |uses| uses.outline.has_section(Section::Releases) || !uses.with_initial.is_empty(),
        is_needed: Some(|uses, site, host| {
            uses.is_any_served(&uses.with_initial, site, host)
                || uses.reads(RELEASES_CLASS, site, host, |classes| {
                    uses.outline.reads_section(Section::Releases, classes)
                })
        }),
    },
    Lack {
        message: "these nodes can become the master, but their dsau is too old for database=, buildinput= and --rebuild",
        remedy: REPORT,
        feature: Feature::DATABASES,
        is_used: |uses| uses.has_newer_releases(),
        is_needed: None,
    },
    Lack {
        message: "these hosts would read a rule in releases:, but their dsau is too old for database=, buildinput= and --rebuild",
        remedy: REPORT,
        feature: Feature::DATABASES,
        is_used: |uses| uses.has_newer_releases(),
        is_needed: Some(|uses, site, host| {
            uses.reads(DATABASES_CLASS, site, host, |classes| {
                let reads = |name: &&str| uses.outline.reads_attribute(name, classes);
                NEWER_ATTRIBUTES.iter().any(reads)
                    || (uses.has_rebuild && uses.outline.reads_section(Section::Releases, classes))
            })
        }),
    },
    // As the master, an old node would serve the files of a group by other members, and could not check a push.
    Lack {
        message: "these nodes can become the master, but their dsau is too old for when=, ranges in groups, commands without a path \
                  and the helpers for texts",
        remedy: REPORT,
        feature: Feature::WHEN,
        is_used: |uses| {
            uses.outline.has_attribute(WHEN)
                || uses.outline.has_ranges()
                || uses.outline.has_newer_commands()
                || !uses.with_newer_names.is_empty()
        },
        is_needed: None,
    },
    Lack {
        message: "these hosts would read a rule with when=, but their dsau is too old for it",
        remedy: "or move the rule to a file that they do not import",
        feature: Feature::WHEN,
        is_used: |uses| uses.outline.has_attribute(WHEN),
        is_needed: Some(|uses, site, host| {
            uses.reads(WHEN_CLASS, site, host, |classes| {
                uses.outline.reads_attribute(WHEN, classes)
            })
        }),
    },
    // An old agent would take a range for the name of another host.
    Lack {
        message: "these hosts may be named by a range in a group, but their dsau is too old for ranges",
        remedy: "or write their names out",
        feature: Feature::WHEN,
        is_used: |uses| uses.outline.has_ranges(),
        is_needed: Some(|uses, _, host| uses.outline.may_be_in_range(host)),
    },
    Lack {
        message: "these hosts would read a command without a path or with a colon, but their dsau is too old for that",
        remedy: "or write the absolute path, and \\: for the colon",
        feature: Feature::WHEN,
        is_used: |uses| uses.outline.has_newer_commands(),
        is_needed: Some(|uses, site, host| {
            uses.reads(WHEN_CLASS, site, host, |classes| {
                uses.outline.reads_newer_command(classes)
            })
        }),
    },
    Lack {
        message: "these hosts would get a template or formula with dsau_codename or a helper for texts, but their dsau is too old for that",
        remedy: REPORT,
        feature: Feature::WHEN,
        is_used: |uses| !uses.with_newer_names.is_empty(),
        is_needed: Some(|uses, site, host| uses.is_any_served(&uses.with_newer_names, site, host)),
    },
    // Version 0.8 has brought these tables together with adopted paths.
    Lack {
        message: "these nodes can become the master, but their dsau is too old for [[mistake]] and [[after_leaving]] in role.toml",
        remedy: REPORT,
        feature: Feature::ADOPTION,
        is_used: |uses| !uses.newer_roles.is_empty(),
        is_needed: None,
    },
    Lack {
        message: "these hosts would get a role with [[mistake]] or [[after_leaving]], but their dsau is too old for that",
        remedy: REPORT,
        feature: Feature::ADOPTION,
        is_used: |uses| !uses.newer_roles.is_empty(),
        is_needed: Some(|uses, site, host| {
            site.access(host)
                .roles(uses.outline)
                .any(|role| uses.newer_roles.contains(role))
        }),
    },
    // As the master, an old node would reject the declarations in its check.
    Lack {
        message: "these nodes can become the master, but their dsau is too old for adopted paths",
        remedy: REPORT,
        feature: Feature::ADOPTION,
        is_used: |uses| uses.has_adoption(),
        is_needed: None,
    },
    Lack {
        message: "these hosts would adopt paths, but their dsau is too old for that",
        remedy: REPORT,
        feature: Feature::ADOPTION,
        is_used: |uses| uses.has_adoption(),
        is_needed: Some(|uses, site, host| {
            let has_role = |role: &String| uses.adopting_roles.contains(role);
            site.access(host).roles(uses.outline).any(has_role)
                || uses.reads(WHEN_CLASS, site, host, |classes| uses.outline.may_adopt(classes))
        }),
    },
];

/// The attributes of `releases:` that version 0.7 rejects.
const NEWER_ATTRIBUTES: [&str; 2] = ["database", "buildinput"];

/// Versions 0.2 and 0.3 do not know the values of a site. That refuses no push, but such an agent skips the rules that use them.
pub(super) fn knows_values(report: &RunReport) -> bool {
    !report.version.starts_with("0.2.") && !report.version.starts_with("0.3.")
}

/// What the pushed tree uses.
struct Uses<'a> {
    outline: &'a Outline,
    registry: &'a Registry,
    /// The files with derived values.
    with_formulas: Vec<BString>,
    /// The templates and files of values with a helper or a fact that version 0.7 lacks.
    with_newer_names: Vec<BString>,
    /// The downloads with `initial`.
    with_initial: Vec<BString>,
    /// The roles that have a `role.toml`.
    described_roles: BTreeSet<&'a String>,
    /// Those of them that adopt paths, and that some group has.
    adopting_roles: BTreeSet<&'a String>,
    /// Likewise, those with a table that version 0.7 rejects.
    newer_roles: BTreeSet<&'a String>,
    has_downloads: bool,
    /// A download has a key that version 0.6 rejects.
    has_newer_keys: bool,
    has_rebuild: bool,
}

impl<'a> Uses<'a> {
    fn of(staging: &'a Staging<'_>, frozen: &TreeState, outline: &'a Outline) -> Uses<'a> {
        let contents = staging.master().contents();
        let is_of_values = |key: &&String| {
            let is_defaults = |path: RolePath<'_>| path.part == RolePart::Defaults;
            key.ends_with(".toml")
                && (key.starts_with("values/") || frozen.role_path(key.as_bytes()).is_some_and(is_defaults))
        };
        let has_newer_names = |key: &&String| {
            let text = frozen
                .objects
                .get(*key)
                .and_then(|file| contents.text(&file.digest, MAX_BYTES));
            text.is_some_and(|text| uses_newer_helper(&text) || text.contains_str(CODENAME))
        };
        let used_description = |role: &String| outline.uses_role(role).then(|| frozen.description_of(role, &contents));
        let adopts = |role: &&String| used_description(role).is_some_and(|description| !description.adopt.is_empty());
        let is_newer =
            |role: &&String| used_description(role).is_some_and(|description| description.has_newer_tables());
        let downloads = downloads::of_tree(staging.master(), frozen, outline);

        Uses {
            outline,
            registry: &staging.targets().registry,
            with_formulas: frozen
                .objects
                .keys()
                .filter(is_of_values)
                .filter(|key| frozen.derived_values_in(key, &contents).is_some())
                .map(|key| key.as_str().into())
                .collect(),
            with_newer_names: frozen
                .objects
                .keys()
                .filter(|key| is_of_values(key) || key.as_bytes().ends_with(TEMPLATE_SUFFIX))
                .filter(has_newer_names)
                .map(|key| key.as_str().into())
                .collect(),
            described_roles: outline
                .roles()
                .iter()
                .filter(|role| frozen.objects.contains_key(&description_of_role(role)))
                .collect(),
            adopting_roles: outline.roles().iter().filter(adopts).collect(),
            newer_roles: outline.roles().iter().filter(is_newer).collect(),
            has_rebuild: frozen.rebuild.is_some(),
            has_downloads: !downloads.is_empty(),
            has_newer_keys: downloads
                .values()
                .flatten()
                .any(|pinned| pinned.download.has_newer_keys()),
            with_initial: downloads
                .into_iter()
                .filter(|(_, pinned)| pinned.as_ref().is_ok_and(|pinned| !pinned.download.initial.is_empty()))
                .map(|(path, _)| path)
                .collect(),
        }
    }

    fn has_adoption(&self) -> bool {
        self.outline.has_adoption() || !self.adopting_roles.is_empty()
    }

    fn has_newer_releases(&self) -> bool {
        self.has_rebuild || NEWER_ATTRIBUTES.iter().any(|name| self.outline.has_attribute(name))
    }

    fn is_any_served(&self, paths: &[BString], site: &Site<'_>, host: KnownHost<'_>) -> bool {
        let access = site.access(host);
        // A path in a role has no class, and decides by itself.
        paths
            .iter()
            .map(|path| path.as_bstr())
            .any(|path| access.is_served(class_of(path).unwrap_or(path), host, self.outline, self.registry))
    }

    /// Whether an old host reads a part of the policy. It lacks the class that stands for the `feature`.
    fn reads(
        &self,
        feature: &str,
        site: &Site<'_>,
        host: KnownHost<'_>,
        is_read: impl Fn(&HostClasses<'_>) -> bool,
    ) -> bool {
        let decide_class = |class: &BStr| {
            if class == feature {
                Some(Membership::No)
            } else {
                site.address_class(class)
            }
        };
        is_read(&self.outline.classes_with(host, &decide_class))
    }
}

pub(super) fn check(
    staging: &Staging<'_>,
    frozen: &TreeState,
    request: &Request<'_>,
    operator: &dyn Operator,
) -> Result<(), PushError> {
    let master = staging.master();
    let outline = staging.outline(frozen);
    let uses = Uses::of(staging, frozen, &outline);
    let used = Vec::from_iter(LACKS.iter().filter(|lack| (lack.is_used)(&uses)));
    if used.is_empty() {
        return Ok(());
    }

    let reports = NewestReports::read(master).map_err(|source| StagingError::Read {
        path: master.records().into(),
        source,
    })?;
    let versions = |hosts: Vec<String>| {
        hosts
            .into_iter()
            .filter_map(|host| Some((reports.of(&host)?, host)))
            .filter(|(report, _)| !report.version.is_empty() && used.iter().any(|lack| !lack.feature.is_in(report)))
            .collect::<Vec<_>>()
    };
    let old_hosts = versions(request.hosts.iter().map(ToString::to_string).collect());
    let old_nodes = versions(if master.is_package() {
        operator.cluster_nodes()
    } else {
        Vec::new()
    });

    let groups = outline.groups();
    let site = Site::new(&outline, &groups, uses.registry);
    for lack in used {
        let needs = |host: &str| {
            lack.is_needed
                .is_none_or(|is_needed| is_needed(&uses, &site, uses.registry.known_host(&normalized_host_name(host))))
        };
        let candidates = if lack.is_needed.is_some() {
            &old_hosts
        } else {
            &old_nodes
        };
        let hosts: Vec<_> = candidates
            .iter()
            .filter(|(report, host)| !lack.feature.is_in(report) && needs(host))
            .map(|(_, host)| host.clone())
            .collect();
        if !hosts.is_empty() {
            return Err(PushError::TooOld(lack, hosts));
        }
    }
    Ok(())
}
