//! The cluster tools on one machine. `tests/lab` has the tests with Corosync and Pacemaker.

mod cmserviced;
mod drbd_fence_peer;
mod missing_engine;
mod modular_packages;
