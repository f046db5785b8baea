//! Host names, lists such as `n[1-10,12]`, groups, `cfrun.hosts` and WCOLL files, and address ranges.
//!
//! Only [`CfrunHosts::read`] and `groups` do input and output. Only [`HostName`] resolves names.

mod addr;
mod batches;
mod cfrun_hosts;
mod error;
mod fold;
mod groups;
mod host;
mod lexer;
mod list;
mod matcher;
mod name;
mod natural;
mod nodeset;
mod numbers;
mod product;
mod range;
mod set;
mod sources;
mod spelling;
mod unfold;

pub use addr::AddrRange;
pub use batches::{BatchSizes, InvalidBatchSize};
pub use cfrun_hosts::CfrunHostsFile;
pub use cfrun_hosts::{CfrunHost, CfrunHosts, OutputLevel};
pub use error::ListError;
pub use fold::{FoldStyle, StepThreshold, fold, fold_parts};
pub use groups::{Groups, clustershell};
pub use host::{HOST_LIMIT, Host, InvalidHost};
pub use list::filter::HostFilter;
pub use list::{expand, expand_lines, expand_with, filter_with, only_filters};
pub use name::{HostName, ThisMachine, kernel_host_name};
pub use natural::natural;
pub use nodeset::{exact_set, expand_nodeset, expand_rangeset, written};
pub use range::{indices, names_in_ranges};
pub use set::HostSet;
pub use sources::{GroupName, GroupText, ListNote, ListSources};
pub use spelling::{merge_spellings, symmetric_difference};
pub use unfold::{in_fold_order, unfolded};

#[cfg(test)]
mod properties;
#[cfg(test)]
mod tests;
