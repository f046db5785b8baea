//! `cexec`, which runs a command on many hosts.

mod commands;
mod gateways;
mod host_lists;
mod interactive;
mod output_format;
mod ten_thousand_hosts;
