//! Starting, halting and detaching nodes and the whole cluster.
//!
//! Two parts protect the rule that a package has one owner: `absent` decides whether a start may go on without a missing node, and
//! `formation` holds back all packages until every node is accounted for.

pub(super) mod absent;
pub(super) mod detach;
pub(super) mod formation;
pub(super) mod halt;
pub(super) mod start;
