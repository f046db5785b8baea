//! The nodes that a command works with.

use super::error::MemberError;
use super::member::Member;
use super::protocol::{Reply, Request};
use crate::engine::{Engine, EngineState};

/// The nodes that a command works with.
pub struct ClusterNodes {
    /// The name of the cluster.
    pub name: String,
    /// The nodes to which there is a connection.
    pub members: Vec<Member>,
}

impl ClusterNodes {
    /// Asks every connected node the same, side by side.
    pub fn ask_all(&self, request: &Request) -> Vec<Result<Reply, MemberError>> {
        self.for_each(|member| member.ask(request))
    }

    /// Does something with every connected node, side by side.
    pub fn for_each<T: Send>(
        &self,
        work: impl Fn(&Member) -> Result<T, MemberError> + Sync,
    ) -> Vec<Result<T, MemberError>> {
        let work = &work;
        std::thread::scope(|scope| {
            let asked: Vec<_> = self
                .members
                .iter()
                .map(|member| scope.spawn(move || work(member)))
                .collect();
            let joined = |(thread, member): (std::thread::ScopedJoinHandle<'_, _>, &Member)| {
                thread.join().unwrap_or_else(|_| {
                    Err(MemberError::NoAgent {
                        node: member.name.clone(),
                        why: "the request was aborted".to_string(),
                    })
                })
            };
            asked.into_iter().zip(&self.members).map(joined).collect()
        })
    }

    /// As [`ClusterNodes::ask_all`]; the first failure is the result.
    pub fn tell_all(&self, request: &Request) -> Result<(), MemberError> {
        self.ask_all(request).into_iter().try_for_each(|reply| reply.map(drop))
    }

    pub fn member(&self, name: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.name == name)
    }

    /// A node on which Pacemaker answers, and what it says. This is for waiting and for showing; decisions use a
    /// [`crate::control::Survey`].
    pub fn running(&self) -> Option<(&Member, EngineState)> {
        self.states().into_iter().next()
    }

    /// What Pacemaker says on each node where it answers. The first is the answer of [`ClusterNodes::running`].
    pub fn states(&self) -> Vec<(&Member, EngineState)> {
        let states = std::thread::scope(|scope| {
            let asked: Vec<_> = self
                .members
                .iter()
                .map(|member| scope.spawn(move || Engine::new(member).state().ok()))
                .collect();
            asked
                .into_iter()
                .map(|thread| thread.join().ok().flatten())
                .collect::<Vec<_>>()
        });
        let mut answered: Vec<_> = self
            .members
            .iter()
            .zip(states)
            .filter_map(|(member, state)| Some((member, state?)))
            .collect();
        // Prefers a node with a DC and quorum: a node that is still joining knows only itself.
        answered.sort_by_key(|(_, state)| (state.dc.is_none(), !state.quorate));
        answered
    }

    /// As [`ClusterNodes::running`], but closes the other connections. If Pacemaker answers nowhere, the error has all connections.
    pub fn into_running(mut self) -> Result<(Member, EngineState), ClusterNodes> {
        let found = self.running().and_then(|(running, state)| {
            let position = self.members.iter().position(|member| member.name == running.name)?;
            Some((position, state))
        });
        match found {
            Some((position, state)) => Ok((self.members.swap_remove(position), state)),
            None => Err(self),
        }
    }
}
