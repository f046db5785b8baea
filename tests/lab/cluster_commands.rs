//! cluster_commands
