//! master_daily
