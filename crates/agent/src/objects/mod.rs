//! What several actions do with the files and processes that a rule names.
//!
//! | file | owns |
//! |---|---|
//! | `selection` | wildcards, `home` and `ignore:` |
//! | `filters` | the conditions of `filter=` |
//! | `perms` | the mode, owner and access list of one object |
//! | `checksums` | changed content and new set-uid programs |
//! | `suspicious` | suspicious names |

pub mod checksums;
pub mod filters;
pub mod perms;
pub mod selection;
pub mod suspicious;
