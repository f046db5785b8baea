//! The model of the site: what the administrator writes on the master, and what a fresh host gets from it.

use std::collections::BTreeMap;

use crate::step::Kind;

/// The one line of each file, by its path on a host.
pub type Files = BTreeMap<String, String>;

pub const SERVICES: [&str; 6] = ["shop", "web", "blog", "wall", "crm", "erp"];
/// The services that run built releases.
pub const APPLICATIONS: [&str; 2] = ["crm", "erp"];
/// The file of `wall` before dsau has touched it.
pub const VENDOR_FILE: (&str, &str) = ("/srv/wall/conf", "vendor");
/// The file that the build of `blog` rewrites.
pub const LOCK_FILE: &str = "/srv/blog/lock";
/// A file of `shop` with one ssh key.
pub const KEY_FILE: &str = "/srv/shop/authorized_keys";
/// Each command that runs once leaves a file here.
pub const MARKS: &str = "/srv/marks/";
/// `shop` is unhealthy without it.
const REQUIRED_FILE: &str = "/srv/shop/required";

/// The part of some files that a service reads.
pub fn files_of(service: &str, files: &Files) -> Files {
    let tops = [format!("/opt/{service}"), format!("/srv/{service}")];
    let mut own = files.clone();
    own.retain(|path, _| tops.iter().any(|top| path.starts_with(top)));
    own
}

/// One version of the site. A text that begins with `bad` makes its service fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tree {
    /// The golden files that are installed as they are.
    golden: Files,
    pub value: String,
    pub secret: String,
    pub release: String,
    /// The built release of `crm`. The build fails if this begins with `bad-build`.
    pub built_release: String,
    /// The same for `erp`.
    pub other_release: String,
    /// The directory that the rule of `web` watches.
    web_directory: &'static str,
    /// The commands that run once, by their arguments.
    marks: Vec<String>,
}

/// One for each step of the longest history, because the master refuses a removal that was rolled back before.
const OPTIONAL_FILES: usize = 12;

fn public_key(serial: usize) -> String {
    format!("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIA{serial:0>42}")
}

fn optional_file(number: usize) -> String {
    format!("/srv/shop/optional/{number}")
}

impl Tree {
    pub fn initial() -> Tree {
        let paths = [
            REQUIRED_FILE,
            "/srv/shop/conf",
            "/srv/shop/here/moving",
            "/srv/web-a/conf",
            "/srv/blog/version",
            LOCK_FILE,
            "/srv/motd",
            "/srv/crm/conf",
            "/opt/crm/conf/joined",
        ];
        let paths = paths
            .map(String::from)
            .into_iter()
            .chain((0..OPTIONAL_FILES).map(optional_file));
        let mut golden: Files = paths.map(|path| (path, "v0".into())).collect();
        golden.insert(KEY_FILE.into(), public_key(0));

        Tree {
            golden,
            marks: vec!["v0".into()],
            value: "v0".into(),
            secret: "v0".into(),
            release: "v0".into(),
            built_release: "v0".into(),
            other_release: "v0".into(),
            web_directory: "/srv/web-a",
        }
    }

    /// `serial` makes the new content differ from all earlier ones.
    pub fn change(&mut self, kind: Kind, is_bad: bool, serial: usize) {
        let text = format!("{}{serial}", if is_bad { "bad" } else { "v" });
        match kind {
            Kind::Content => self.set("/srv/shop/conf", text),
            Kind::NewFile => self.set(&format!("/srv/shop/new{serial}/conf"), text),
            Kind::RemovedFile if is_bad => _ = self.golden.remove(REQUIRED_FILE),
            Kind::RemovedFile => {
                let present = (0..OPTIONAL_FILES)
                    .map(|step| optional_file((serial + step) % OPTIONAL_FILES))
                    .find(|path| self.golden.contains_key(path));
                self.golden.remove(&present.unwrap());
            }
            Kind::MovedFile => {
                let name = if is_bad { "/required" } else { "/moving" };
                let old = self.golden.keys().find(|path| path.ends_with(name)).cloned();
                let content = old.and_then(|path| self.golden.remove(&path));
                self.set(&format!("/srv/shop/there{serial}{name}"), content.unwrap_or(text));
            }
            Kind::Value => self.value = text,
            Kind::Secret => self.secret = text,
            Kind::Download => self.release = text,
            Kind::Rule => {
                self.golden.remove(&format!("{}/conf", self.web_directory));
                self.web_directory = match self.web_directory {
                    "/srv/web-a" => "/srv/web-b",
                    _ => "/srv/web-a",
                };
                self.set(&format!("{}/conf", self.web_directory), text);
            }
            Kind::Build => self.set("/srv/blog/version", text),
            Kind::Disabled => self.set(VENDOR_FILE.0, text),
            Kind::Release => self.built_release = text,
            Kind::ReleaseAndSetting => {
                self.built_release = text.replace("bad", "bad-build");
                self.set("/srv/crm/conf", format!("v{serial}"));
            }
            Kind::ReleaseFile => self.set("/opt/crm/conf/joined", text),
            Kind::OtherRelease => self.other_release = text,
            Kind::BothReleases => {
                self.built_release = format!("v{serial}");
                self.other_release = text.replace("bad", "bad-build");
            }
            Kind::Command => self.marks.push(text),
            Kind::Key => {
                self.set(KEY_FILE, public_key(serial));
                if is_bad {
                    self.value = text;
                }
            }
        }
    }

    pub fn change_unrelated(&mut self, serial: usize) {
        self.set("/srv/motd", format!("v{serial}"));
    }

    fn set(&mut self, path: &str, text: String) {
        self.golden.insert(path.into(), text);
    }

    pub fn has_wall(&self) -> bool {
        self.golden.contains_key(VENDOR_FILE.0)
    }

    /// Whether a service accepts its files.
    pub fn is_good_for(&self, service: &str) -> bool {
        let files = files_of(service, &self.on_host());
        let is_complete = service != "shop" || files.contains_key(REQUIRED_FILE);
        is_complete && !files.values().any(|text| text.starts_with("bad"))
    }

    pub fn is_good(&self) -> bool {
        SERVICES.iter().all(|service| self.is_good_for(service))
    }

    /// The members of the download, by their paths in it.
    pub fn members(&self) -> Files {
        let release = &self.release;
        [
            ("version".into(), release.clone()),
            ("readme".into(), "v0".into()),
            (format!("lib/shop-{release}.jar"), "code".into()),
            (format!("static/app-{release}.js"), "code".into()),
        ]
        .into()
    }

    /// The members of the built release, by their paths in it.
    pub fn built_members(&self) -> Files {
        [
            ("version".into(), self.built_release.clone()),
            (format!("lib/crm-{}.py", self.built_release), "code".into()),
            ("uploads/first".into(), "seed".into()),
        ]
        .into()
    }

    /// What a fresh host has after its first run.
    pub fn on_host(&self) -> Files {
        let mut files = Files::from([(VENDOR_FILE.0.into(), VENDOR_FILE.1.into())]);
        files.extend(self.golden.clone());
        files.extend(self.marks.iter().map(|mark| (format!("{MARKS}{mark}"), "done".into())));
        files.insert("/srv/shop/value".into(), self.value.clone());
        files.insert("/srv/shop/secret".into(), self.secret.clone());

        for (path, text) in self.members() {
            if let Some(name) = path.strip_prefix("static/") {
                files.insert(format!("/srv/www/{name}"), text.clone());
            }
            files.insert(format!("/opt/shop/{path}"), text);
        }

        files.insert("/opt/shop/built".into(), self.release.clone());
        for (path, text) in self
            .built_members()
            .into_iter()
            .filter(|(path, _)| !path.starts_with("uploads/"))
        {
            files.insert(format!("/opt/crm/{path}"), text);
        }
        files.insert("/opt/crm/built".into(), self.built_release.clone());
        for path in ["/opt/erp/version", "/opt/erp/built"] {
            files.insert(path.into(), self.other_release.clone());
        }
        files.insert(
            LOCK_FILE.into(),
            format!("lock for {}", self.golden["/srv/blog/version"]),
        );
        files
    }

    /// The files of the working tree, except for the secret and the downloads, which need programs.
    pub fn on_master(&self) -> Files {
        let mut files = Files::from([
            ("inputs/cf.main".into(), self.rules()),
            ("values/all.toml".into(), format!("setting = '{}'", self.value)),
            (
                "master_files/all/srv/shop/value.cftemplate".into(),
                "{{setting}}".into(),
            ),
            (
                "master_files/all/srv/shop/secret.cftemplate".into(),
                "{{password}}".into(),
            ),
        ]);
        for (path, text) in &self.golden {
            files.insert(format!("master_files/all{path}"), text.clone());
        }
        files
    }

    fn rules(&self) -> String {
        let checks = |service: &str| format!("health=\"/srv/bin/step health {service}\" healthtimeout=1 settle=0");
        let drained = |service: &str| {
            format!(
                "onchange=restart {} drain=\"/srv/bin/step drain {service}\" undrain=\"/srv/bin/step undrain {service}\"",
                checks(service)
            )
        };

        let mut rules = vec![
            "copy: any:: /opt/shop/static dest=/srv/www recurse=inf purge=true type=checksum backup=false".to_string(),
            "shellcommands:".into(),
            "  opt_shop_changed:: \"/srv/bin/step build shop\" umask=022".into(),
            "  web1.opt_shop_changed:: \"/srv/bin/step migrate shop\"".into(),
            "  srv_blog_changed:: \"/srv/bin/step build blog\" umask=022".into(),
            "releases: any:: /opt/crm shared=uploads build=\"/srv/bin/step compile crm\" migrate=\"/srv/bin/step migrate crm\"".into(),
            "  /opt/erp build=\"/srv/bin/step compile erp\"".into(),
            "services: any::".into(),
            format!("  erp watch=/opt/erp {}", drained("erp")),
            format!("  crm watch=/opt/crm watch=/srv/crm {}", drained("crm")),
            format!("  shop watch=/opt/shop watch=/srv/shop {}", drained("shop")),
            format!("  blog watch=/srv/blog {}", drained("blog")),
            format!("  web watch={} {}", self.web_directory, checks("web")),
        ];
        if self.has_wall() {
            rules.push(format!("  wall watch=/srv/wall {}", checks("wall")));
        }
        for mark in &self.marks {
            rules.push(format!(
                "shellcommands: any:: \"/srv/bin/step mark {mark}\" unless=\"/usr/bin/test -e {MARKS}{mark}\""
            ));
        }
        rules.join("\n")
    }
}
