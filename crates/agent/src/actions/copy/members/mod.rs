//! The members of downloads that a copy of class directories does not simply install. These steps take them out of its listings.
//!
//! | file | owns |
//! |---|---|
//! | `offers` | the downloads that are left to rules of `releases:` |
//! | `initial` | members that are installed once |
//! | `left_out` | members that were tidied away, or have become shared |
//! | `takeover` | the files of the host that a new download lacks |
//! | `unpack`, `reuse` | writing members without comparing or recording them; copying them from an earlier release |

pub(super) mod initial;
pub(super) mod left_out;
pub(super) mod offers;
pub(super) mod reuse;
pub(super) mod takeover;
pub(super) mod unpack;

use bstr::{BStr, ByteSlice};

/// The rest of a path that is `top` or lies below it.
fn below<'p>(top: &[u8], path: &'p BStr) -> Option<&'p BStr> {
    match path.strip_prefix(top)? {
        [] => Some("".into()),
        [b'/', rest @ ..] => Some(rest.as_bstr()),
        _ => None,
    }
}
