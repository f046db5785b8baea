//! Runs a command under sudo whose standard input is a dialogue ([`crate::fan::protocol`]), such as that of a copy.

use std::ffi::OsString;
use std::fmt;
use std::sync::Arc;

use super::{Audit, CommandWrapper, OnDisconnect};
use crate::fan::job::Input;
use crate::fan::protocol::{HostProtocol, Piece, ProtocolFactory, Reply};

/// How a command gets other rights than those of the login.
#[derive(Clone)]
pub struct Sudo {
    /// The password, which may be empty.
    pub password: Vec<u8>,
    /// The user that root becomes.
    pub user: Option<OsString>,
    /// See [`CommandWrapper::needs_home`].
    pub needs_home: bool,
    /// What the host logs in the place of the command.
    pub task: String,
}

impl Sudo {
    /// Returns the command and the input that run `command` and its `dialogue` under sudo. `command` must be written for `/bin/sh`.
    pub fn wrap(&self, command: &[OsString], dialogue: Arc<dyn ProtocolFactory>) -> (Vec<OsString>, Input) {
        let wrapper = CommandWrapper {
            // The login shell of a service account runs no command.
            env: vec![("SHELL".into(), "/bin/sh".into())],
            sudo: Some(self.password.clone()),
            user: self.user.clone(),
            needs_home: self.needs_home,
            audit: Audit::Task(self.task.clone()),
            ..CommandWrapper::default()
        };
        let (payload, sizes) = wrapper.payload_bytes(command);
        let factory = AfterPayload {
            payload: payload.into(),
            inner: dialogue,
        };
        let command = wrapper.receive(&sizes, "", 0, OnDisconnect::EndInput, None);
        (command, Input::Protocol(Arc::new(factory)))
    }
}

/// Sends the payload of the wrapper, and leaves the rest to `inner`.
struct AfterPayload<T> {
    payload: Arc<[u8]>,
    inner: T,
}

/// Leaves out the payload, which has the password.
impl<T: fmt::Debug> fmt::Debug for AfterPayload<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AfterPayload")
            .field("inner", &self.inner)
            .finish_non_exhaustive()
    }
}

impl ProtocolFactory for AfterPayload<Arc<dyn ProtocolFactory>> {
    fn begin(self: Arc<Self>, job: usize) -> Box<dyn HostProtocol> {
        Box::new(AfterPayload {
            payload: Arc::clone(&self.payload),
            inner: Arc::clone(&self.inner).begin(job),
        })
    }
}

impl HostProtocol for AfterPayload<Box<dyn HostProtocol>> {
    fn start(&mut self, reply: &mut Reply) {
        reply.send(Piece::Bytes(Arc::clone(&self.payload)));
        self.inner.start(reply);
    }

    fn receive(&mut self, bytes: &[u8], reply: &mut Reply) {
        self.inner.receive(bytes, reply);
    }

    fn end(&mut self, succeeded: bool) -> Vec<String> {
        self.inner.end(succeeded)
    }
}
