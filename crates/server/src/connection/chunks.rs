//! Sends the chunk list and the missing parts of a large file to a client that already has a similar file.

use std::io;

use bstr::{BStr, ByteSlice};

use super::{Connection, KeepAlive};
use crate::chunks::copy_ranges;
use crate::config::Config;
use crate::files::{AccessView, OpenedFile, TreeReader};
use crate::session::RequestRefusal;
use dsau_transfer::wire::{self, ByteRange, FileRequest, Reply};

impl Connection<'_> {
    pub(super) fn send_chunk_list(
        &mut self,
        config: &Config,
        id: u32,
        root: &BStr,
        want: &FileRequest,
    ) -> io::Result<()> {
        let OpenedFile { file, want, .. } = match self.open_file(config, root, want) {
            Ok(file) => file,
            Err(refusal) => return self.refuse_file(id, &refusal),
        };
        let context = self.context;
        let mut keep_alive = KeepAlive::default();
        let list = context
            .chunks
            .list_of(&file, &want, &context.digests, &mut || keep_alive.tick(self, id))?;
        let list = match list {
            Ok(list) => list,
            Err(refusal) => return self.refuse_file(id, &refusal),
        };
        for chunks in list.chunks.chunks(wire::MAX_CHUNKS) {
            self.reply(id, &Reply::Chunks(chunks.to_vec()))?;
        }

        let count = list.chunks.len();
        ::log::debug!(
            "{}: sent {count} chunks of {} in {root}",
            self.client,
            want.path.as_bstr()
        );
        self.reply(id, &Reply::FileEnd { digest: list.digest })
    }

    pub(super) fn send_ranges(
        &mut self,
        config: &Config,
        id: u32,
        root: &BStr,
        want: &FileRequest,
        ranges: &[ByteRange],
    ) -> io::Result<()> {
        let OpenedFile { file, want, .. } = match self.open_file(config, root, want) {
            Ok(file) => file,
            Err(refusal) => return self.refuse_file(id, &refusal),
        };
        let size = ranges.iter().map(|range| range.len).sum();
        self.reply(id, &Reply::File { size })?;

        let mut buffer = vec![0; wire::MAX_DATA];
        let sent = copy_ranges(&file, &want, ranges, &mut buffer, &mut |piece| {
            wire::put_data(self.channel.buffer(), id, piece);
            self.flush_when_large()
        })?;
        match sent {
            Ok(digest) => self.reply(id, &Reply::FileEnd { digest }),
            Err(refusal) => self.refuse_file(id, &refusal),
        }
    }

    fn open_file<'w>(
        &mut self,
        config: &Config,
        root: &BStr,
        want: &'w FileRequest,
    ) -> Result<OpenedFile<'w>, RequestRefusal> {
        let revision = self.revision_view()?;
        let view = AccessView::new(config, &self.peer, self.session.user(), revision.as_deref());
        let opened = view.open(root)?;
        view.file(&mut TreeReader::new(opened), want)
    }
}
