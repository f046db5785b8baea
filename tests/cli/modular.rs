//! modular
