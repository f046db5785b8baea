//! The entry points of csync_wizard(1): the menu, and a method of `Wizard` for each option.

mod ask_clients;
mod ask_package;
mod check;
mod menu;
mod remove;
mod rename;
mod replay;
mod retry;
mod switches;
mod undo;
mod upgrade;
