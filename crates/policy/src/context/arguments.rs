//! Arguments of a method, bound to the names in `MethodParameters` as these are read. An argument is data: references
//! in it are never expanded and it never iterates as a list.

use bstr::{BStr, BString};

use crate::Context;

impl Context {
    /// Stores the arguments of the call. [`Context::bind_parameter`] then uses them up in order.
    pub fn set_arguments(&mut self, arguments: Vec<BString>) {
        self.arguments = arguments;
        self.parameters = 0;
    }

    /// Binds the next argument to a parameter. A name that begins with `/` is a file, not a variable: it uses up an argument, but
    /// writing the file is left to the code that runs the method.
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

/// Escapes a text so that no reference in it is expanded. It can still be split as a list.
pub(crate) fn escape_dollars(text: &[u8]) -> BString {
    inert(text, false)
}

/// Escapes a text so that it expands to itself. With `escapes_colons`, the text is not split as a list either.
pub fn inert(text: &[u8], escapes_colons: bool) -> BString {
    let mut out = Vec::with_capacity(text.len());
    for &byte in text {
        match byte {
            b'$' => out.extend_from_slice(b"$(dollar)"),
            b':' if escapes_colons => out.extend_from_slice(b"$(colon)"),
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
