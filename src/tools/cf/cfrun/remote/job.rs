//! The administrator's machine, as the job sees it. The standard input of the job is a socket that the relay connects to the client.

use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;

use super::message::Message;
use dsau_master::push::{Offer, Uploader};

/// The relay sets this variable for its job, to [`ASKING`] if the client can ask questions.
pub(super) const VARIABLE: &str = "DSAU_RELAYED";
pub(super) const ASKING: &str = "ask";

/// Whether this cfrun is the job of a relay.
pub fn is_relayed() -> bool {
    std::env::var_os(VARIABLE).is_some()
}

pub fn can_ask() -> bool {
    std::env::var_os(VARIABLE).is_some_and(|value| value == ASKING)
}

pub struct Client(UnixStream);

fn lost() -> io::Error {
    io::Error::other("the connection to the administrator's machine is lost")
}

impl Client {
    pub fn open() -> io::Result<Client> {
        Ok(Client(io::stdin().as_fd().try_clone_to_owned()?.into()))
    }

    fn send(&mut self, message: &Message) -> io::Result<()> {
        self.0.write_all(&message.encode()?)
    }

    fn reply(&mut self) -> io::Result<Message> {
        match Message::read(&mut self.0) {
            Ok(Message::Unavailable(why)) => Err(io::Error::other(why)),
            Ok(message) => Ok(message),
            Err(_) => Err(lost()),
        }
    }

    pub fn offer(&mut self) -> io::Result<Offer> {
        self.send(&Message::WantOffer)?;
        match self.reply()? {
            Message::Offer(offer) => Ok(*offer),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    /// Without a connection, the answer is no.
    pub fn ask(&mut self, question: &str) -> bool {
        self.send(&Message::Question(question.into())).is_ok() && matches!(self.reply(), Ok(Message::Answer(true)))
    }
}

impl Uploader for Client {
    fn request(&mut self, paths: &[String]) -> io::Result<()> {
        self.send(&Message::WantFiles(paths.to_vec()))
    }

    fn receive(&mut self, content: &mut dyn Write) -> io::Result<()> {
        loop {
            match self.reply()? {
                Message::Content(piece) if piece.is_empty() => return Ok(()),
                Message::Content(piece) => content.write_all(&piece)?,
                _ => return Err(io::ErrorKind::InvalidData.into()),
            }
        }
    }
}
