//! The fan-out tools, with a stand-in for ssh (`support::fake_ssh`).

mod ccollate;
mod ccp;
mod cexec;
mod chosts;
mod csshsetup;
mod master;
mod pause;
mod pipelines;
mod spellings;
mod system_tools;
