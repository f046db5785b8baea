//! `ccp`, which copies files to and from many hosts.

mod copies;
mod retry;
