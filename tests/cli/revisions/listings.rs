//! What a client remembers of the listings and templates of its master.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use dsau::sync::{ManifestCache, Remote};

use super::*;

#[derive(Default)]
struct Cache(Mutex<HashMap<String, Vec<u8>>>);

impl ManifestCache for Cache {
    fn find(&self, name: &str) -> Option<(Vec<u8>, [u8; 32])> {
        let body = self.0.lock().unwrap().get(name)?.clone();
        let digest = *blake3::hash(&body).as_bytes();
        Some((body, digest))
    }

    fn keep(&self, name: &str, body: &[u8], _: &[u8; 32]) {
        self.0.lock().unwrap().insert(name.into(), body.to_vec());
    }
}

fn connect(site: &Site, client: usize, cache: &Arc<Cache>) -> Remote {
    let mut remote = site.connect(client);
    remote.set_manifest_cache(Some(cache.clone()));
    remote
}

#[test]
fn client_gets_only_the_changes_of_a_manifest() {
    let mut site = Site::live(1, "");
    (0..600).for_each(|number| site.write(&format!("master_files/all/{number}"), "x"));
    staging::enable(&site.master()).unwrap();
    let (root, cache) = (site.path("master_files/all"), Arc::new(Cache::default()));
    let list = |site: &Site| {
        let mut remote = site.connect(0);
        remote.set_manifest_cache(Some(cache.clone()));
        remote.manifest(&root, &all()).unwrap()
    };
    list(&site);
    site.write("master_files/all/7", "changed");
    site.write("master_files/all/new", "x");
    fs::remove_file(root.join("9")).unwrap();
    site.cfrun(&[]).success();
    site.server.kill();
    site.server.again();
    let patched = list(&site);
    site.server.says("sent 4 manifest changes");
    site.server.says("sent the manifest");
    assert_eq!(site.server.log().matches("sent the manifest").count(), 1);
    assert_eq!(patched, site.connect(0).manifest(&root, &all()).unwrap());
}

#[test]
fn guesses_are_answered_from_the_new_revision() {
    let site = Site::staged(1);
    let cache = Arc::new(Cache::default());
    let roots = ["master_files/all/a", "master_files/all/b"].map(|path| site.path(path));
    let list = |mut remote: Remote| roots.each_ref().map(|root| remote.manifest(root, &all()).ok());
    site.write("master_files/all/a/file", "one");
    site.cfrun(&[]).success();
    assert!(matches!(list(connect(&site, 0, &cache)), [Some(_), None]));

    fs::remove_dir_all(&roots[0]).unwrap();
    site.write("master_files/all/b/file", "two");
    site.cfrun(&[]).success();
    let asked = || site.server.log().matches("all/b, 2 entries").count();
    let guessed = list(connect(&site, 0, &cache));
    assert!(matches!(guessed, [None, Some(_)]));
    assert_eq!(guessed, list(site.connect(0)));
    site.server.says("all/b, 2 entries");
    assert_eq!(asked(), 1, "only the client without a cache has asked");
}

#[test]
fn wrong_guess_gets_nothing_and_is_no_refusal() {
    let site = Site::staged(2);
    let cache = Arc::new(Cache::default());
    let private = site.path("master_files/web");
    site.write("master_files/web/key", "secret");
    site.cfrun(&[]).success();
    connect(&site, 0, &cache).manifest(&private, &all()).unwrap();

    let refusals = || site.server.log().matches("refused").count();
    let before = refusals();
    let mut other = connect(&site, 1, &cache);
    other.manifest(&site.path("master_files/all"), &all()).unwrap();
    assert_eq!(refusals(), before);
    assert!(matches!(
        other.manifest(&private, &all()),
        Err(SourceError::Refused(_) | SourceError::Missing)
    ));
}

#[test]
fn only_public_templates_are_kept() {
    let site = Site::staged(1);
    let cache = Arc::new(Cache::default());
    let root = site.path("master_files/all/t");
    site.write("master_files/all/t/open.cftemplate", "for everybody");
    site.write("master_files/all/t/shut.cftemplate", "for root alone");
    for (name, mode) in [("open.cftemplate", 0o644), ("shut.cftemplate", 0o600)] {
        fs::set_permissions(root.join(name), fs::Permissions::from_mode(mode)).unwrap();
    }
    let read = || {
        site.cfrun(&[]).success();
        let mut remote = connect(&site, 0, &cache);
        let entries = remote.manifest(&root, &all()).unwrap();
        let mut texts = String::new();
        remote
            .fetch_templates(&root, &Vec::from_iter(&entries[1..]), &mut |_, content| {
                content.unwrap().read_to_string(&mut texts).map(drop)
            })
            .unwrap();
        texts
    };
    assert_eq!([read(), read()], ["for everybodyfor root alone"; 2]);
    let kept = cache.0.lock().unwrap().values().flatten().copied().collect::<Vec<u8>>();
    let kept = String::from_utf8_lossy(&kept);
    assert!(kept.contains("for everybody") && !kept.contains("for root alone"));

    site.write("master_files/all/t/open.cftemplate", "for all others");
    assert_eq!(read(), "for all othersfor root alone");
}
