//! Finds out what a name stands for on this node: from sysfs, blkid(8), LVM and DRBD. Nothing is activated or written.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::fs;
use std::io::Read;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use nix::sys::stat::{major, minor};

use super::{Name, StorageNames, Volume};
use crate::local_node::this_node;
use crate::package::tool;
use dsau_base::sys::Paths;

/// The ways to name a device by its content or its partition.
const TAGS: [&str; 4] = ["UUID=", "LABEL=", "PARTUUID=", "PARTLABEL="];
/// The major number of DRBD's devices.
const DRBD: &str = "147:";
/// A device counts as blank if this many bytes at its start are zero.
const BLANK_BYTES: usize = 128 << 10;

/// A physical volume of LVM.
struct Member {
    group: String,
    /// The UUID of the volume group.
    uuid: String,
    device: String,
}

/// A volume of a DRBD resource.
struct Replica {
    resource: String,
    index: usize,
    device: String,
    backing: String,
}

/// Examines the storage of this node, and caches the answers of the tools.
pub(super) struct Probe<'a> {
    paths: &'a Paths,
    node: String,
    members: OnceCell<Option<Vec<Member>>>,
    replicas: OnceCell<Vec<Replica>>,
    /// The devices that have been examined, by device number. While a device is being examined, its entry is an empty placeholder.
    devices: RefCell<BTreeMap<String, Volume>>,
}

/// `8:16`, if the path is that of a block device.
pub(super) fn number_of(path: &Path) -> Option<String> {
    let file = fs::metadata(path).ok()?;
    let number = || format!("{}:{}", major(file.rdev()), minor(file.rdev()));
    file.file_type().is_block_device().then(number)
}

fn attribute(dir: &Path, name: &str) -> Option<String> {
    Some(fs::read_to_string(dir.join(name)).ok()?.trim().to_string())
}

/// Splits a name in /dev/mapper into group and volume: `my--vg-data` is `data` in `my-vg`. A hyphen within either name is doubled, and is
/// replaced by `/` during the split.
fn split_mapped(name: &str) -> Option<(String, String)> {
    let name = name.replace("--", "/");
    let (group, volume) = name.split_once('-')?;
    Some((group.replace('/', "-"), volume.replace('/', "-")))
}

/// See [`super::Identity::content`].
fn content(device: &Path) -> Option<String> {
    let Ok(output) = tool::run(&["blkid", "-p", "-o", "export", "--", device.to_str()?]) else {
        // blkid fails in the same way for a blank device and for one that it cannot read. So read the start of the device: zeros mean
        // that it is blank, for which the content is an empty string.
        let mut start = vec![0; BLANK_BYTES];
        fs::File::open(device).ok()?.read_exact(&mut start).ok()?;
        return start.iter().all(|byte| *byte == 0).then(String::new);
    };
    let value = |key: &str| output.lines().find_map(|line| line.strip_prefix(key));
    ["UUID=", "PTUUID=", "PART_ENTRY_UUID="]
        .into_iter()
        .find_map(value)
        .map(str::to_lowercase)
}

/// The WWID that identifies a device on every node. A partition gets that of its disk and its own number: `naa.1#2`.
///
/// `dir` is the directory of the device in sysfs, `partition` the number that sysfs gives it, and `lower` the first device below it.
fn hardware_id(dir: &Path, mapper_uuid: &str, partition: Option<String>, lower: Option<&Volume>) -> Option<String> {
    let lower_id = lower.and_then(|lower| lower.identity.fixed.clone());
    if let Some(partition) = partition.as_deref().or_else(|| mapped_partition(mapper_uuid)) {
        return lower_id.map(|disk| format!("{disk}#{partition}"));
    }
    // A multipath device is the same disk as each of its paths.
    if mapper_uuid.starts_with("mpath-") {
        return lower_id;
    }
    // Accept only the kinds of WWID that are unique. Serial numbers and vendors' identifiers repeat among virtual machines.
    ["wwid", "device/wwid"]
        .into_iter()
        .filter_map(|name| attribute(dir, name))
        .find(|id| ["naa.", "eui.", "uuid."].iter().any(|kind| id.starts_with(kind)))
}

/// The number of a partition of a multipath device: `1` for the UUID `part1-mpath-...`, as kpartx(8) makes it.
fn mapped_partition(mapper_uuid: &str) -> Option<&str> {
    let (number, _disk) = mapper_uuid.strip_prefix("part")?.split_once('-')?;
    Some(number)
}

impl<'a> Probe<'a> {
    pub fn new(paths: &'a Paths) -> Probe<'a> {
        Probe {
            paths,
            node: this_node(),
            members: OnceCell::new(),
            replicas: OnceCell::new(),
            devices: RefCell::default(),
        }
    }

    /// What the names stand for. Directories and network file systems are left out.
    pub fn volumes(&self, storage: &StorageNames) -> Vec<(Name, Volume)> {
        let volume = |name: &Name| {
            let volume = match name {
                Name::Device(device) => {
                    let mut volume = self.named(device)?;
                    volume.identity.name.get_or_insert_with(|| device.clone());
                    volume
                }
                Name::Group(group) => match group.strip_prefix("drbd:") {
                    Some(resource) => self.resource(resource),
                    None => self.group(group),
                },
            };
            Some((name.clone(), volume))
        };
        storage.names.iter().filter_map(volume).collect()
    }

    /// The disk that `name`, the first argument of mount(8), stands for; `None` if it is not a disk. For a disk that is absent, the
    /// result has only what follows from the name.
    pub fn named(&self, name: &str) -> Option<Volume> {
        if let Some(tag) = TAGS.iter().find(|tag| name.starts_with(**tag)) {
            if let Ok(path) = tool::run(&["findfs", name])
                && let Some(volume) = self.present(Path::new(&path))
            {
                return Some(volume);
            }
            let mut absent = Volume::default();
            if *tag == "UUID=" {
                absent.identity.content = Some(name[tag.len()..].trim_matches('"').to_lowercase());
            }
            return Some(absent);
        }

        let path = Path::new(name);
        // These are no disks: `server:/export`, `//server/share`, and the directory of a bind mount.
        if !path.is_absolute() || name.starts_with("//") || path.is_dir() {
            return None;
        }
        self.present(path).or_else(|| {
            // The device file is missing, as that of an inactive logical volume is. LVM or DRBD may know the name all the same.
            let parts: Vec<&str> = name.strip_prefix("/dev/")?.split('/').collect();
            let absent = match parts[..] {
                ["mapper", mapped] => split_mapped(mapped).map(|(group, volume)| self.logical(&group, &volume)),
                [group, volume] => Some(self.logical(group, volume)),
                [first, ..] if first.starts_with("drbd") => self.replica(|device| device == name),
                _ => None,
            };
            Some(absent.unwrap_or_default())
        })
    }

    /// A block device or an image file.
    fn present(&self, path: &Path) -> Option<Volume> {
        if let Some(number) = number_of(path) {
            return Some(self.device(&number, Some(path)));
        }
        let file = fs::metadata(path).ok().filter(fs::Metadata::is_file)?;
        let mut image = Volume::default();
        image.identity.number = Some(format!("{}/{}/{}", self.node, file.dev(), file.ino()));
        image.identity.content = content(path);
        Some(image)
    }

    /// The block device with this number, such as `8:16`, and all that it is built on. `path` is its device file, if the caller knows it.
    fn device(&self, number: &str, path: Option<&Path>) -> Volume {
        if let Some(known) = self.devices.borrow().get(number) {
            return known.clone();
        }
        // The placeholder ends the recursion if a lower device leads back to this one.
        self.devices.borrow_mut().insert(number.to_string(), Volume::default());

        let dir = self.paths.at("/sys/dev/block").join(number);
        let mapper_uuid = attribute(&dir, "dm/uuid").unwrap_or_default();
        let mut volume = self.lvm_or_drbd_volume(number, &dir, &mapper_uuid).unwrap_or_default();
        let partition = attribute(&dir, "partition");
        let lower = self.lower_devices(&dir, partition.is_some());
        let hardware_id = hardware_id(&dir, &mapper_uuid, partition, lower.first());

        let path = path.map(Path::to_path_buf).or_else(|| self.path_of(number));
        volume.identity.fixed = volume.identity.fixed.or(hardware_id);
        volume.identity.number = Some(format!("{}/{number}", self.node));
        volume.identity.content = path.and_then(|path| content(&path));
        for device in lower {
            volume.rest_on(device);
        }
        self.devices.borrow_mut().insert(number.to_string(), volume.clone());
        volume
    }

    /// What LVM or DRBD knows of a device, if it is one of theirs. `dir` is its directory in sysfs.
    fn lvm_or_drbd_volume(&self, number: &str, dir: &Path, mapper_uuid: &str) -> Option<Volume> {
        if mapper_uuid.starts_with("LVM-") {
            let (group, volume) = split_mapped(&attribute(dir, "dm/name")?)?;
            Some(self.logical(&group, &volume))
        } else if number.starts_with(DRBD) {
            self.replica(|device| number_of(Path::new(device)).as_deref() == Some(number))
        } else {
            None
        }
    }

    /// The devices directly below the one whose directory in sysfs is `dir`.
    fn lower_devices(&self, dir: &Path, is_partition: bool) -> Vec<Volume> {
        // A mapped device is built on its slaves.
        let slaves = fs::read_dir(dir.join("slaves")).into_iter().flatten().flatten();
        let mut lower_dirs: Vec<PathBuf> = slaves.map(|slave| slave.path()).collect();
        // A partition is built on its disk, which is its parent directory in sysfs.
        if is_partition {
            lower_dirs.push(dir.join(".."));
        }
        lower_dirs
            .iter()
            .filter_map(|dir| Some(self.device(&attribute(dir, "dev")?, None)))
            .collect()
    }

    /// The file in /dev that has this device number.
    fn path_of(&self, number: &str) -> Option<PathBuf> {
        fs::read_dir(self.paths.at("/dev"))
            .ok()?
            .flatten()
            .map(|file| file.path())
            .find(|path| number_of(path).as_deref() == Some(number))
    }

    /// The disk behind a line of the mount table, which gives its device `number` and its `source`, such as `8:1` and `/dev/sda1`. `None`
    /// for a file system without a disk, such as tmpfs or NFS.
    pub fn mounted(&self, number: &str, source: &str) -> Option<Volume> {
        let source = Path::new(source);
        let source_number = if source.is_absolute() { number_of(source) } else { None };
        // The major number 0 belongs to no disk. Btrfs has such a number although it is on one, which only its source names.
        if number.starts_with("0:") {
            return Some(self.device(&source_number?, Some(source)));
        }
        // The device may have been renamed since it was mounted, so the source counts as its path only if it still leads there.
        let path = (source_number.as_deref() == Some(number)).then_some(source);
        Some(self.device(number, path))
    }

    /// The physical volumes, including those of groups that other nodes own. `None` if LVM cannot be asked.
    fn members(&self) -> Option<&[Member]> {
        let list = || {
            let columns = "vg_name,vg_uuid,pv_name";
            let args = [
                "pvs",
                "--foreign",
                "--readonly",
                "--noheadings",
                "--separator",
                "|",
                "-o",
                columns,
            ];

            let member = |line: &str| match line.trim().split('|').collect::<Vec<_>>()[..] {
                [group, uuid, device] => Some(Member {
                    group: group.to_string(),
                    uuid: uuid.to_string(),
                    device: device.to_string(),
                }),
                _ => None,
            };
            Some(tool::run(&args).ok()?.lines().filter_map(member).collect())
        };
        self.members.get_or_init(list).as_deref()
    }

    /// A volume group of LVM with its physical volumes.
    fn group(&self, name: &str) -> Volume {
        let mut volume = Volume::default();
        volume.identity.name = Some(format!("/dev/{name}"));
        for member in self.members().into_iter().flatten().filter(|it| it.group == name) {
            volume.identity.fixed = Some(format!("lvm:{}", member.uuid));
            if let Some(disk) = self.present(Path::new(&member.device)) {
                volume.parts.push(disk.identity);
                volume.below.extend(disk.below);
            }
        }
        volume
    }

    /// A logical volume, active or not.
    fn logical(&self, group: &str, name: &str) -> Volume {
        let mut volume = Volume::default();
        let lower = self.group(group);
        volume.identity.fixed = lower.identity.fixed.as_ref().map(|group| format!("{group}/{name}"));
        volume.identity.name = Some(format!("/dev/{group}/{name}"));
        volume.rest_on(lower);
        volume
    }

    fn replicas(&self) -> &[Replica] {
        self.replicas.get_or_init(|| {
            let ask = |args: &[&str]| tool::run(&[&["drbdadm"], args].concat()).unwrap_or_default();
            let mut replicas = Vec::new();
            for resource in ask(&["sh-resources"]).split_whitespace() {
                let devices = ask(&["sh-dev", resource]);
                let backing = ask(&["sh-ll-dev", resource]);
                let is_path = |line: &&str| line.starts_with('/') || *line == "none";
                let pairs = devices.lines().filter(is_path).zip(backing.lines().filter(is_path));
                for (index, (device, backing)) in pairs.enumerate() {
                    replicas.push(Replica {
                        resource: resource.to_string(),
                        index,
                        device: device.to_string(),
                        backing: backing.to_string(),
                    });
                }
            }
            replicas
        })
    }

    /// The DRBD device whose path `is_wanted` accepts, whether or not it is primary.
    fn replica(&self, is_wanted: impl Fn(&str) -> bool) -> Option<Volume> {
        let replica = self.replicas().iter().find(|replica| is_wanted(&replica.device))?;
        let mut volume = Volume::default();
        volume.identity.fixed = Some(format!("drbd:{}/{}", replica.resource, replica.index));
        if !replica.backing.starts_with("/dev/drbd")
            && let Some(backing) = self.named(&replica.backing)
        {
            volume.rest_on(backing);
        }
        Some(volume)
    }

    /// A DRBD resource with all its devices.
    fn resource(&self, name: &str) -> Volume {
        let mut volume = Volume::default();
        volume.identity.fixed = Some(format!("drbd:{name}"));
        for replica in self.replicas().iter().filter(|replica| replica.resource == name) {
            let Some(device) = self.named(&replica.device) else {
                continue;
            };
            volume.parts.push(device.identity);
            volume.below.extend(device.below);
        }
        volume
    }

    /// Whether LVM answers, and does not know this group.
    pub fn lacks_group(&self, name: &str) -> bool {
        self.members()
            .is_some_and(|members| !members.iter().any(|member| member.group == name))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn partitions_and_paths_belong_to_their_disk() {
        let root = tempfile::tempdir().unwrap();
        let paths = Paths::under(root.path());
        let add = |name: &str, number: &str, attributes: &[(&str, &str)]| {
            let dir = paths.at("/sys/devices").join(name);
            for (file, value) in [("dev", number)].iter().chain(attributes) {
                fs::create_dir_all(dir.join(file).parent().unwrap()).unwrap();
                fs::write(dir.join(file), value).unwrap();
            }
            fs::create_dir_all(paths.at("/sys/dev/block")).unwrap();
            symlink(dir, paths.at("/sys/dev/block").join(number)).unwrap();
        };
        add("sda", "8:0", &[("device/wwid", "naa.1")]);
        add("sda/sda1", "8:1", &[("partition", "1")]);
        add("sda/sda2", "8:2", &[("partition", "2")]);
        add("sdb", "8:16", &[("device/wwid", "naa.1")]);
        add("dm-0", "253:0", &[("dm/uuid", "mpath-31"), ("slaves/sdb/dev", "8:16")]);
        add(
            "dm-1",
            "253:1",
            &[("dm/uuid", "part1-mpath-31"), ("slaves/dm-0/dev", "253:0")],
        );

        let probe = Probe::new(&paths);
        let overlaps = |one, other| probe.device(one, None).overlaps(&probe.device(other, None));
        assert!(overlaps("8:1", "8:0") && overlaps("8:1", "253:0") && overlaps("8:1", "253:1"));
        assert!(!overlaps("8:1", "8:2") && !overlaps("8:2", "253:1"));
    }

    #[test]
    fn inactive_volumes_belong_to_their_group() {
        let root = tempfile::tempdir().unwrap();
        let paths = Paths::under(root.path());
        let disk = root.path().join("disk").to_string_lossy().into_owned();
        fs::write(&disk, "").unwrap();
        let probe = Probe::new(&paths);
        let member = Member {
            group: "my-vg".into(),
            uuid: "u".into(),
            device: disk.clone(),
        };
        probe.members.get_or_init(|| Some(vec![member]));

        let replica = Replica {
            resource: "r0".into(),
            index: 0,
            device: "/dev/drbd999".into(),
            backing: "/dev/my-vg/b".into(),
        };
        probe.replicas.get_or_init(|| vec![replica]);

        let named = |name: &str| probe.named(name).unwrap();
        let volume = named("/dev/my-vg/a");
        let group = probe.group("my-vg");
        let resource = probe.resource("r0");
        for same in [&named("/dev/mapper/my--vg-a"), &group, &named(&disk)] {
            assert!(volume.overlaps(same), "{same:?}");
        }
        for same in [&named("/dev/drbd999"), &group, &named("/dev/my-vg/b")] {
            assert!(resource.overlaps(same), "{same:?}");
        }
        assert!(!volume.overlaps(&named("/dev/my-vg/b")) && !volume.overlaps(&resource));
        assert_eq!((probe.named("server:/export"), probe.named("/")), (None, None));
    }
}
