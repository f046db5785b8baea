//! Consolidated logging: collects the journals of hosts and searches them.

#![forbid(unsafe_code)]
