//! One-line questions to a control master: is it alive, and exit (`ssh -O check`, `ssh -O exit`).

use std::io::{self, Read, Write};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::time::Duration;

use super::protocol::{self, Message};
use super::socket_dir::{make_private, socket_dir};
use dsau_base::sys::Paths;
use dsau_base::sys::fd_passing::connect_now;

/// How long a master may take for each part of an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Makes all masters of this user exit, which ends the sessions on them. Gives how many there were.
pub fn exit_all(paths: &Paths) -> io::Result<usize> {
    let Some(dir) = socket_dir(paths) else {
        return Ok(0);
    };

    let entries = match dir.read_dir() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        entries => {
            make_private(&dir)?;
            entries?
        }
    };
    let mut count = 0;
    for entry in entries {
        let entry = entry?;
        if !entry.file_type()?.is_socket() {
            continue;
        }

        let path = entry.path();
        let exited = exit(&path).is_ok();
        if exited {
            count += 1;
        }
        // A socket without a master would be in the way of the next one.
        if !exited || !is_alive(&path) {
            match std::fs::remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
    }
    Ok(count)
}

fn exit(socket: &Path) -> io::Result<()> {
    match ask(socket, &protocol::terminate(1)) {
        Ok(Message::Refused(..)) => Err(io::ErrorKind::PermissionDenied.into()),
        Ok(_) => Ok(()),
        // The master has exited before it could answer.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
        Err(error) => Err(error),
    }
}

/// Whether a master is alive. A successful connect() does not prove it: a dying process closes its sockets one by one.
/// Blocks for at most a few [`ANSWER_TIMEOUT`]s.
pub fn is_alive(socket: &Path) -> bool {
    matches!(ask(socket, &protocol::alive_check(1)), Ok(Message::Alive(..)))
}

fn ask(socket: &Path, request: &[u8]) -> io::Result<Message> {
    let mut stream = connect_now(socket)?;
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    stream.set_write_timeout(Some(ANSWER_TIMEOUT))?;
    stream.write_all(&[&protocol::hello(), request].concat())?;

    let mut reader = protocol::Reader::default();
    let mut buffer = [0; 512];
    loop {
        let count = stream.read(&mut buffer)?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        reader.feed(&buffer[..count]);
        while let Some(message) = reader.message().map_err(|_| io::ErrorKind::InvalidData)? {
            if let Message::Ok(_) | Message::Alive(..) | Message::Refused(..) = message {
                return Ok(message);
            }
        }
    }
}
