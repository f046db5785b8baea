//! The archives for the hosts of an upload. Each file is packed once, when the first host needs it, and shared by all
//! hosts.
//!
//! The *spool* is a temporary file that holds each packed entry (its header and its content). An archive is a list of ranges of the spool,
//! so it costs no copy. Entries are given by their indices in the [`FileList`].

use std::collections::{HashMap, VecDeque};
use std::io::{self, Read, Write};
use std::sync::Arc;

use ::tar::EntryType;
use bstr::{BString, ByteSlice};

use super::file_list::{BUFFER, FileEntry, FileKind, FileList};
use super::plain_archive::{self, Attributes};
use crate::fan::protocol::Piece;
use crate::fan::spool::Spool;
use crate::fan::{sha256sum, tar};
use crate::ssh::encode;
use dsau_base::digest::Sha256;
use dsau_base::text::error_text;

/// How many archives are kept for further hosts that need the same files.
const CACHED_ARCHIVES: usize = 8;

/// The format of an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Format {
    Tar,
    /// See [`plain_archive`]. `keep`: with owners and times.
    Plain {
        keep: bool,
    },
}

/// The packed files, and the archives made of them.
#[derive(Debug, Default)]
pub(super) struct ArchiveCache {
    spool: Option<Arc<Spool>>,
    /// How many bytes of the spool are in use.
    size: u64,
    /// Where the packed entries are in the spool.
    packed: HashMap<(usize, Format), ArchivedEntry>,
    /// The latest archives, newest first. The key of each is the digest of the indices of its entries, together with its format.
    archives: VecDeque<(([u8; 32], Format), Arc<Archive>)>,
    users: HashMap<u32, String>,
    groups: HashMap<u32, String>,
}

#[derive(Clone, Copy, Debug)]
struct ArchivedEntry {
    at: u64,
    size: u64,
    digest: [u8; 32],
}

/// What one host is sent, or several that need the same.
#[derive(Debug, Default)]
pub(super) struct Archive {
    /// Ranges of the spool, in order.
    pub pieces: Vec<Piece>,
    /// Files that could not be read any more, a sentence each.
    pub troubles: Vec<String>,
}

impl ArchiveCache {
    /// The archive of these entries, given by ascending index. `keys`: the temporary names of large files on the host.
    /// Fails only when there is no room here.
    pub fn archive(
        &mut self,
        files: &FileList,
        wanted: &[usize],
        keys: &[(usize, String)],
        format: Format,
    ) -> io::Result<Arc<Archive>> {
        // Another host may have needed exactly these entries.
        let mut indices = Sha256::new();
        for number in wanted {
            indices.update(&number.to_be_bytes());
        }
        let cache_key = (indices.finish(), format);
        if let Some((_, archive)) = self.archives.iter().find(|(known, _)| *known == cache_key) {
            return Ok(Arc::clone(archive));
        }

        // Pack each entry that is not in the spool yet, and collect the ranges (offset, size).
        let mut archive = Archive::default();
        let mut ranges: Vec<(u64, u64)> = Vec::new();
        let mut manifest = Vec::new();
        let mut attributes = Attributes::default();
        for &number in wanted {
            let entry = &files.entries[number];
            let packed = match self.packed.get(&(number, format)) {
                Some(packed) => *packed,
                None => match self.pack(files, entry, format)? {
                    Ok(packed) => *self.packed.entry((number, format)).or_insert(packed),
                    Err(why) => {
                        archive.troubles.push(format!("{}: {why}", entry.path));
                        continue;
                    }
                },
            };
            // Entries that follow each other in the spool become one range.
            match ranges.last_mut() {
                Some((at, size)) if *at + *size == packed.at => *size += packed.size,
                _ => ranges.push((packed.at, packed.size)),
            }
            if let Format::Plain { keep } = format {
                attributes.add(entry, keep.then(|| self.owner(entry.uid, entry.gid)));
            }

            if entry.is_file() {
                sha256sum::write_line(&mut manifest, &packed.digest, &[b"./", entry.path.as_bytes()].concat());
            }
        }

        // After the entries come their attributes, the names of the large files (`r`) and the digests of all files (`m`).
        let mut trailer = Vec::new();
        attributes.write(&mut trailer);
        let large: Vec<u8> = keys
            .iter()
            .flat_map(|(number, key)| {
                let name = encode(files.entries[*number].path.as_bytes());
                [key.as_bytes(), b" ", &name, b"\n"].concat()
            })
            .collect();
        if !large.is_empty() {
            Self::script_file(&mut trailer, b"r", &large, format)?;
        }
        Self::script_file(&mut trailer, b"m", &manifest, format)?;
        match format {
            Format::Tar => trailer.extend(tar::END),
            Format::Plain { .. } => trailer.extend_from_slice(plain_archive::END),
        }

        // The trailer goes into the spool too, because there may be one archive for each host.
        ranges.push((self.append(&trailer)?, trailer.len() as u64));
        let spool = self.spool()?;
        archive.pieces = ranges
            .into_iter()
            .map(|(at, size)| Piece::Part(Arc::clone(&spool), at, size))
            .collect();

        let archive = Arc::new(archive);
        self.archives.truncate(CACHED_ARCHIVES - 1);
        self.archives.push_front((cache_key, Arc::clone(&archive)));
        Ok(archive)
    }

    fn spool(&mut self) -> io::Result<Arc<Spool>> {
        if let Some(spool) = &self.spool {
            return Ok(Arc::clone(spool));
        }
        let spool = Arc::new(Spool::new()?);
        self.spool = Some(Arc::clone(&spool));
        Ok(spool)
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<u64> {
        let spool = self.spool()?;
        let at = self.size;
        std::os::unix::fs::FileExt::write_all_at(&spool.file, bytes, at)?;
        self.size += bytes.len() as u64;
        Ok(at)
    }

    /// Appends the header and the content of an entry to the spool. The inner error says why the file cannot be read.
    fn pack(
        &mut self,
        files: &FileList,
        entry: &FileEntry,
        format: Format,
    ) -> io::Result<Result<ArchivedEntry, String>> {
        let at = self.size;
        let mut file = match entry.kind {
            FileKind::File => match files.open(entry) {
                Ok(file) => Some(file),
                Err(error) => return Ok(Err(error_text(&error))),
            },
            _ => None,
        };
        // The file may have changed since it was listed: send the present content with its own digest.
        let size = match &file {
            Some(file) => match file.metadata() {
                Ok(meta) => meta.len(),
                Err(error) => return Ok(Err(error_text(&error))),
            },
            None => 0,
        };
        let header = match format {
            Format::Tar => self.tar_header(entry, size)?,
            Format::Plain { .. } => plain_archive::header(entry, size),
        };
        self.append(&header)?;

        let mut digest = entry.digest;
        if let Some(file) = &mut file {
            let mut sum = Sha256::new();
            let mut left = size;
            let mut buffer = vec![0; usize::try_from(size).unwrap_or(BUFFER).clamp(1, BUFFER)];
            while left > 0 {
                let wanted = usize::try_from(left).map_or(buffer.len(), |left| left.min(buffer.len()));
                let why = match file.read(&mut buffer[..wanted]) {
                    Ok(0) => "file shrank while being read".to_string(),
                    Ok(count) => {
                        sum.update(&buffer[..count]);
                        self.append(&buffer[..count])?;
                        left -= count as u64;
                        continue;
                    }
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                    Err(error) => error_text(&error),
                };
                // Drops what was packed of the file.
                self.size = at;
                return Ok(Err(why));
            }

            if format == Format::Tar {
                let padding = size.next_multiple_of(tar::BLOCK as u64) - size;
                self.append(&tar::END[..padding as usize])?;
            }
            digest = sum.finish();
        }

        Ok(Ok(ArchivedEntry {
            at,
            size: self.size - at,
            digest,
        }))
    }

    fn tar_header(&mut self, entry: &FileEntry, size: u64) -> io::Result<Vec<u8>> {
        let path = BString::from([b"d/", entry.path.as_bytes()].concat());
        let (kind, link) = match &entry.kind {
            FileKind::File | FileKind::Large(..) => (EntryType::Regular, b"".as_bstr()),
            FileKind::Dir => (EntryType::Directory, b"".as_bstr()),
            FileKind::Link(to) => (EntryType::Symlink, to.as_bstr()),
            FileKind::Fifo => (EntryType::Fifo, b"".as_bstr()),
        };
        let (user, group) = self.owner(entry.uid, entry.gid);
        let mut header = tar::header(kind, entry.mode, size);
        header.set_mtime(entry.seconds());
        header.set_uid(entry.uid.into());
        header.set_gid(entry.gid.into());
        // A name that is too long for its field is left out, so the host uses the number.
        let _ = header.set_username(&user);
        let _ = header.set_groupname(&group);
        tar::member(header, path.as_bstr(), link, &[])
    }

    /// User and group by name; empty for an id without a name.
    pub fn owner(&mut self, uid: u32, gid: u32) -> (String, String) {
        let user = self.users.entry(uid).or_insert_with(|| {
            let user = nix::unistd::User::from_uid(uid.into()).ok().flatten();
            user.map_or_default(|user| user.name)
        });
        let group = self.groups.entry(gid).or_insert_with(|| {
            let group = nix::unistd::Group::from_gid(gid.into()).ok().flatten();
            group.map_or_default(|group| group.name)
        });
        (user.clone(), group.clone())
    }

    /// Appends a member that the script on the host reads itself, and does not install.
    fn script_file(to: &mut Vec<u8>, name: &[u8], bytes: &[u8], format: Format) -> io::Result<()> {
        if format != Format::Tar {
            to.extend(plain_archive::file_header(name, bytes.len() as u64));
            return to.write_all(bytes);
        }

        let header = tar::header(EntryType::Regular, 0o600, bytes.len() as u64);
        to.write_all(&tar::member(header, name.as_bstr(), b"".as_bstr(), bytes)?)
    }
}
