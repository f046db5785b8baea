//! `csync_wizard` on a master and its clients, which are directories of one machine (`support::wizard`).

mod cluster;
mod kills;
mod maintenance;
mod recovery;
mod setup;
mod upgrade;
