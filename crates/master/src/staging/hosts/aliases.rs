//! Decides which of the confirmed names of its addresses count for a host.
//!
//! A name whose directory is private goes only to a host with a claim to it. A host has a claim to the names that it has or has had,
//! also while it is not listed. When a host gains a name, the claims of all others end, unless they are seen to have it too.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::names::{LOOKUP_TIME, is_address, names, own_directories, while_answering};
use super::{FormerHost, Identity};
use crate::staging::targets::Targets;
use crate::staging::view::host_classes;
use dsau_policy::KnownHost;
use dsau_transfer::dns;

/// The hosts whose aliases are looked up, each with the addresses from which it may gain names. The others only confirm names.
pub(super) type Renewals = BTreeMap<String, Vec<IpAddr>>;

type Resolver<'a> = &'a (dyn Fn(IpAddr) -> dns::Names + Sync);

impl Identity {
    /// For another machine under the same name: it gets the aliases back only once they are confirmed for it.
    pub(super) fn doubt_aliases(&mut self) {
        let old = self.aliases.take().unwrap_or_default();
        self.withheld.extend(old.iter().cloned());
        self.keep_claims(old);
    }

    fn keep_claims(&mut self, lost: Vec<String>) {
        let contested = std::mem::take(&mut self.contested);
        self.former_aliases
            .extend(lost.into_iter().filter(|alias| !contested.contains(alias)));
    }

    /// The directories that it has or can get back.
    fn claims(&self, name: &str) -> Vec<String> {
        let mut claims = own_directories(self.host(name));
        claims.extend(self.former_aliases.iter().flat_map(|alias| host_classes(alias)));
        claims
    }

    /// Makes the confirmed names of its addresses the aliases of a host. It loses a name only by a complete answer, so that a slow or
    /// silent name server takes none away.
    fn adopt(&mut self, name: &str, mut found: BTreeSet<String>, is_complete: bool, private: &BTreeSet<String>) {
        let (claims, old) = (self.claims(name), self.aliases.take().unwrap_or_default());
        // A leftover record of a removed host must not give its files to the next host at that address.
        let is_foreign = |class: &String| private.contains(class) && !claims.contains(class);
        let is_inherited = |alias: &&String| host_classes(alias).iter().any(is_foreign);
        let withheld: BTreeSet<String> = found.iter().filter(is_inherited).cloned().collect();
        for alias in withheld.difference(&self.withheld) {
            ::log::warn!(
                "{name} now has the name {alias}, which was another host's; it gets neither that directory nor groups by it"
            );
        }
        found.retain(|alias| alias != name && !withheld.contains(alias));
        self.withheld.retain(|alias| !is_complete && !found.contains(alias));
        self.withheld.extend(withheld);
        self.contested.retain(|alias| !found.contains(alias));
        if is_complete {
            self.keep_claims(old);
        } else {
            found.extend(old);
        }
        self.former_aliases.retain(|alias| !found.contains(alias));
        self.aliases = Some(found.into_iter().collect());
    }
}

impl Targets {
    /// Looks up the aliases of the hosts in `stale`. Those in `added` were not listed before.
    pub(super) fn assign_names(&mut self, added: &[String], stale: &Renewals, resolver: Resolver<'_>) {
        let mut gained = self.inherit_claims(added);
        self.refuse_short_names(added, &gained);
        let mut renewed = Vec::new();
        for (name, identity) in &mut self.identities {
            renewed.extend(
                stale
                    .get(name)
                    .map(|own| (name, own, identity.claims(name), identity, false)),
            );
        }
        while_answering(
            renewed.iter_mut().collect(),
            LOOKUP_TIME,
            |(name, own, _, identity, is_complete)| {
                let answers = Vec::from_iter(
                    identity
                        .addresses
                        .iter()
                        .map(|address| (own.contains(address), resolver(*address))),
                );
                *is_complete = answers.iter().all(|(_, names)| names.is_complete);
                let has_names = answers.iter().any(|(_, names)| !names.confirmed.is_empty());
                let is_known =
                    |alias: &String| identity.host(name).aliases.contains(alias) || identity.withheld.contains(alias);
                let (mut found, mut refused) = (BTreeSet::new(), BTreeSet::new());
                for (is_own, names) in answers {
                    for alias in names.confirmed.into_iter().filter(|alias| alias != *name) {
                        if is_own || is_known(&alias) {
                            &mut found
                        } else {
                            &mut refused
                        }
                        .insert(alias);
                    }
                }
                for alias in refused.difference(&found) {
                    ::log::warn!(
                        "{name} does not get the name {alias} until it is known to be the only host at that address"
                    );
                }
                identity.adopt(name, found, *is_complete, &self.private);
                has_names
            },
        );
        let (mut before, mut confirmed) = (Vec::new(), BTreeSet::new());
        for (name, _, claims, _, is_complete) in renewed {
            confirmed.extend(is_complete.then(|| name.clone()));
            before.push((name.clone(), claims));
        }
        self.withhold_listed_names();
        for (name, claims) in before {
            let classes = names(self.known_host(&name)).flat_map(host_classes);
            gained.extend(classes.filter(|class| !claims.contains(class)));
        }
        self.end_claims(&gained, &confirmed);
    }

    /// Hands the claims of a removed host to one new host: that with its key, or else that with its name. Returns the directories
    /// that new hosts gain by being listed.
    fn inherit_claims(&mut self, added: &[String]) -> BTreeSet<String> {
        let (mut gained, mut strangers) = (BTreeSet::new(), Vec::new());
        for name in added {
            let Some(new) = self.identities.get_mut(name) else {
                continue;
            };
            match self.former.iter_mut().rfind(|host| !host.keys.is_disjoint(&new.keys)) {
                Some(host) => {
                    let claims = host.last.claims("");
                    gained.extend(host_classes(name).into_iter().filter(|class| !claims.contains(class)));
                    host.hand_over(name, new);
                }
                None => strangers.push(name),
            }
        }
        for name in strangers {
            gained.extend(host_classes(name));
            let is_namesake = |host: &&mut FormerHost| host.name == *name && !is_address(name);
            if let (Some(host), Some(new)) = (self.former.iter_mut().rfind(is_namesake), self.identities.get_mut(name))
            {
                host.hand_over(name, new);
            }
        }
        gained
    }

    /// A new host does not get a private directory by its short name if another host has it by an alias.
    fn refuse_short_names(&mut self, added: &[String], gained: &BTreeSet<String>) {
        if added.is_empty() {
            return;
        }
        let aliases = self.known_hosts().flat_map(|host| host.aliases);
        let labels = BTreeSet::from_iter(aliases.map(|alias| host_classes(alias)).map(|[_, label]| label));
        for name in added {
            let [full, short] = host_classes(name);
            if full == short || !gained.contains(&short) || !labels.contains(&short) {
                continue;
            }
            let has_it = |host: &KnownHost<'_>| {
                let classes = Vec::from_iter(host.aliases.iter().map(|alias| host_classes(alias)));
                host_classes(host.name)[1] != short
                    && classes.iter().any(|[_, label]| *label == short)
                    && classes.iter().all(|[alias, _]| *alias != full)
            };
            let Some(owner) = self.known_hosts().find(has_it) else {
                continue;
            };
            if !self.private.contains(&short) {
                ::log::warn!(
                    "{name} takes the name {short} from {}, and the groups that have it",
                    owner.name
                );
                continue;
            }
            ::log::warn!(
                "{name} joins the groups that have the name {short}, but its directories stay those of {}",
                owner.name
            );
            if let Some(new) = self.identities.get_mut(name) {
                new.lacks_short_name = true;
            }
        }
    }

    /// Drops all aliases that would give a host the directory of a listed name.
    fn withhold_listed_names(&mut self) {
        let classes = |(name, identity): (&String, &Identity)| {
            host_classes(name)
                .into_iter()
                .take(2 - usize::from(identity.lacks_short_name))
        };
        let listed: BTreeSet<String> = self.identities.iter().flat_map(classes).collect();
        for (name, identity) in &mut self.identities {
            let own = host_classes(name);
            let is_free = |class: &String| own.contains(class) || !listed.contains(class);
            if let Some(aliases) = &mut identity.aliases {
                for alias in aliases.extract_if(.., |alias| !host_classes(alias).iter().all(is_free)) {
                    // The directory of its full name must not become public.
                    let [full, _] = host_classes(&alias);
                    self.private.extend(Some(full).filter(is_free));
                    identity.withheld.insert(alias);
                }
            }
        }
    }

    /// `confirmed`: the hosts whose aliases are known to be current.
    fn end_claims(&mut self, gained: &BTreeSet<String>, confirmed: &BTreeSet<String>) {
        if gained.is_empty() {
            return;
        }
        let is_lost = |alias: &String, own: &[String]| {
            let is_taken = |class: &String| gained.contains(class) && !own.contains(class);
            host_classes(alias).iter().any(is_taken)
        };
        for (name, identity) in &mut self.identities {
            let own = own_directories(identity.host(name));
            identity.former_aliases.retain(|alias| !is_lost(alias, &own));
            if !confirmed.contains(name) {
                let (aliases, listed) = (identity.aliases.iter().flatten(), host_classes(name));
                identity
                    .contested
                    .extend(aliases.filter(|alias| is_lost(alias, &listed)).cloned());
            }
        }
        for FormerHost { last, .. } in &mut self.former {
            last.former_aliases.retain(|alias| !is_lost(alias, &[]));
            if let Some(aliases) = &mut last.aliases {
                aliases.retain(|alias| !is_lost(alias, &[]));
            }
        }
    }
}

impl FormerHost {
    fn hand_over(&mut self, name: &str, new: &mut Identity) {
        *new = Identity {
            addresses: std::mem::take(&mut new.addresses),
            keys: std::mem::take(&mut new.keys),
            ..std::mem::take(&mut self.last)
        };
        new.former_aliases.remove(name);
        if self.name != name {
            new.key_name.get_or_insert_with(|| self.name.clone());
        }
        let ([_, lacking], [full, short]) = (host_classes(&self.name), host_classes(name));
        if new.lacks_short_name && (short != lacking || short == full) {
            new.lacks_short_name = false;
            let is_own = |alias: &String| host_classes(alias)[1] != lacking;
            new.former_aliases.retain(is_own);
            new.aliases.iter_mut().for_each(|aliases| aliases.retain(is_own));
        }
        if self.keys.is_disjoint(&new.keys) || new.addresses.is_empty() {
            new.doubt_aliases();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs steps that `;` separates, and returns the aliases of each host. A step lists the hosts as `MACHINE=NAME[:ALIAS,...]`, with
    /// `?` after an incomplete answer and `!` for a host that is not looked up. `+NAME` makes a directory private after the step.
    fn aliases_after(steps: &str) -> String {
        let mut targets = Targets::default();
        for step in steps.split(';') {
            let (private, hosts): (Vec<_>, Vec<_>) = step.split_whitespace().partition(|word| word.starts_with('+'));
            let fields = |host: &str| {
                Vec::from_iter(
                    host.trim_end_matches(['?', '!'])
                        .split(['=', ':', ','])
                        .map(String::from),
                )
            };
            let address = |host: &str| IpAddr::from([192, 0, 2, host.as_bytes()[0]]);
            targets.retire_unlisted(&hosts.iter().map(|host| fields(host)[1].clone()).collect());
            let (mut added, mut stale) = (Vec::new(), BTreeMap::new());
            for host in hosts.iter().filter(|host| !host.ends_with('!')) {
                let name = fields(host)[1].clone();
                added.extend((!targets.identities.contains_key(&name)).then(|| name.clone()));
                let identity = targets.identities.entry(name.clone()).or_default();
                (identity.addresses, identity.keys) = (vec![address(host)], [host[..1].to_string()].into());
                stale.insert(name, vec![address(host)]);
            }
            targets.assign_names(&added, &stale, &|asked| {
                let host = hosts.iter().find(|host| address(host) == asked).unwrap();
                dns::Names {
                    confirmed: fields(host).into_iter().skip(2).collect(),
                    is_complete: !host.ends_with('?'),
                }
            });
            added.iter().for_each(|name| targets.follow_rename(name));
            targets.private.extend(private.iter().map(|name| name[1..].to_string()));
        }
        let hosts = targets.known_hosts().map(|host| Vec::from_iter(names(host)).join(":"));
        Vec::from_iter(hosts).join(" ")
    }

    #[test]
    fn host_gets_its_own_names_back() {
        for (steps, expected) in [
            ("1=a:mail,www +mail +www; 1=a:www?; 1=a?", "a:mail:www"),
            ("1=a:mail,www +mail +www; 1=a:www", "a:www"),
            ("1=a:mail +mail; 1=a; 1=a:mail", "a:mail"),
            ("1=a:mail +mail; ; 1=b:mail", "b:mail"),
            ("1=a:mail +mail; ; 1=a?", "a:mail"),
            ("1=mail +mail; 1=a:mail", "a:mail"),
            ("1=a:mail +mail; ; 2=a:mail", "a:mail"),
            ("1=a:mail.x +mail; 1=a:mail.x 2=mail.y", "a:mail.x mail.y"),
            // The other host was refused the name.
            ("1=a:mail 2=b +mail; 1=a 2=b:mail; 1=a:mail 2=b", "a:mail b"),
            // Both have had it at once.
            ("1=a:www 2=b:www +www; 2=b:www; 1=a:www 2=b:www", "a:www b:www"),
            ("1=a:www 2=b:www +www; 1=a 2=b:www; 1=a:www 2=b:www", "a:www b:www"),
            (
                "1=a:www 2=b; 1=a! 2=b:www +www; 1=a:www 2=b!; 1=a 2=b!; 1=a:www 2=b!",
                "a:www b:www",
            ),
        ] {
            assert_eq!(aliases_after(steps), expected, "{steps}");
        }
    }

    #[test]
    fn host_never_gets_the_private_name_of_another() {
        for (steps, expected) in [
            ("1=old +old; 2=new:new.a.b,old.a.b", "new:new.a.b"),
            ("1=old +old; 2=192.0.2.50:old", "192.0.2.50"),
            ("1=web:db.a.b,www 2=db", "db web:www"),
            ("1=a:mail 2=b; 1=a 2=b:mail +mail; 1=a:mail 2=b", "a b"),
            ("1=a:mail 2=b; 2=b:mail +mail; 1=a:mail 2=b", "a b"),
            ("1=mail 2=b; 2=b:mail +mail; 1=a:mail 2=b", "a b"),
            ("1=a:mail 2=b; 1=a! 2=b:mail +mail; 1=a 2=b!; 1=a:mail 2=b", "a b"),
            ("1=a:mail 2=b; 1=a? 2=b:mail +mail; 1=a 2=b!; 1=a:mail 2=b", "a b"),
            ("1=a:mail; 1=a 2=mail +mail; 1=a:mail", "a"),
            ("1=a:mail.x; 1=a:mail.x 2=mail.y +mail; 1=a:mail.x 2=mail.y", "a mail.y"),
            ("1=mail +mail; ; 2=mail; ; 1=a:mail", "a"),
            ("1=a:mail.x +mail; 1=a:mail.x 2=mail.y; 1=a 2=b:mail.y", "a b"),
            // The machine that has replaced it has taken over its names.
            ("1=a:www +www; ; 2=a:www; 2=a 1=b:www", "a b"),
        ] {
            assert_eq!(aliases_after(steps), expected, "{steps}");
        }
    }
}
