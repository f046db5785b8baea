//! Arguments of a method, bound to the names in `MethodParameters` as these are read. An argument is data: references
//! in it are never expanded and it never iterates as a list.

use bstr::{BStr, BString};

use crate::Context;

impl Context {
    /// Arguments that are not bound to a parameter yet.
    pub fn set_arguments(&mut self, arguments: Vec<BString>) {
        self.arguments = arguments;
        self.parameters = 0;
    }

    /// Binds the next argument to a parameter. For a name that begins with `/` the caller writes the argument to that
    /// file.
    pub(crate) fn bind_parameter(&mut self, name: &BStr) {
        let argument = self.arguments.get(self.parameters).cloned();
        self.parameters += 1;
        if let Some(argument) = argument
            && !name.starts_with(b"/")
        {
            self.set(name, inert(&argument, true));
        }
    }
}

/// Escapes a text so that it expands to itself. With `whole`, colons are escaped too, so that the text is not split as a list.
pub fn inert(text: &[u8], whole: bool) -> BString {
    let mut out = Vec::with_capacity(text.len());
    for &byte in text {
        match byte {
            b'$' => out.extend_from_slice(b"$(dollar)"),
            b':' if whole => out.extend_from_slice(b"$(colon)"),
            _ => out.push(byte),
        }
    }
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bstr::ByteSlice;

    #[test]
    fn arguments_are_never_expanded() {
        for text in [
            "$(secret)",
            "${secret}",
            "a:b",
            "$",
            "\")\ncontrol:",
            "\\:",
            "$(dollar)(secret)",
            "$($(x))",
        ] {
            let mut context = Context::default();
            context.set("secret", "s3");
            context.set_arguments(vec![text.into()]);
            context.bind_parameter("p".into());
            let twice = context.expand_value("$(p)".into());
            context.set("twice", twice);
            for written in ["$(p)", "$(twice)"] {
                let written = written.as_bytes().as_bstr();
                assert_eq!(context.expand(written), text, "{written}");
                assert_eq!(context.iterate(written), [text], "{written}");
            }
        }
    }
}
