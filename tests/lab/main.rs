//! Tests on real hosts, each a set of namespaces. They need root. Without it, or without a required tool, they print
//! what they skip; with `CI` set they fail instead.

mod behaviour;
mod cluster_commands;
mod cluster_csync;
mod cluster_engine;
mod cluster_faults;
mod cluster_quorum;
mod cluster_refused;
mod cluster_wizard;
mod converge;
mod copies;
mod copy;
mod crash;
mod daily;
mod documents;
mod examples;
mod fanout;
mod logs;
mod manual;
mod master_daily;
mod methods;
mod modular;
mod network;
mod overview;
mod policy;
mod private_files;
mod rollout;
mod selftest;
mod services;
mod sixteen;
mod ssh_config;
mod stdin;
mod system;
mod trust;
mod wizard;
mod wizard_many;
