//! The statements of one file in text order, before evaluation.

use bstr::BString;

use super::source::Source;
use crate::{Attr, ClassExpr, PolicyError, Pos, Rule, Section};

#[derive(Debug)]
pub(crate) enum Stmt {
    /// `name = ( … )` in `control:` or `groups:`.
    Assign(Assignment),
    /// One name under `import:`.
    Import { class: ClassExpr, name: BString, pos: Pos },
    /// A rule and its errors. The errors are reported only if the class of the rule can become true on this host, because
    /// cfengine 2.2.10 does not look into a rule that cannot apply.
    Rule(Rule, Vec<PolicyError>),
    /// The words of `admit:` or `deny:` under one predicate. Which of them are paths is known after expansion.
    Access {
        section: Section,
        class: ClassExpr,
        parts: Vec<Access>,
    },
    /// A section keyword.
    Section(Section, Pos),
}

/// `name = ( … )`.
#[derive(Clone, Debug)]
pub(crate) struct Assignment {
    /// True in `groups:`, false in `control:`.
    pub groups: bool,
    pub class: ClassExpr,
    pub name: BString,
    pub values: Vec<Value>,
    pub pos: Pos,
}

/// A class predicate and its place.
#[derive(Clone, Debug)]
pub(crate) struct Predicate {
    pub class: ClassExpr,
    /// The section it stands in.
    pub section: Option<Section>,
    pub pos: Pos,
}

/// The statements of a program other than its rules. Only [`crate::lint()`] and [`crate::explain()`] need them; a run
/// does not keep them.
#[derive(Debug, Default)]
pub(crate) struct Text {
    pub sources: Vec<Source>,
    /// In evaluation order.
    pub assignments: Vec<Assignment>,
    pub predicates: Vec<Predicate>,
    /// The predicates of imports.
    pub imports: Vec<(ClassExpr, Pos)>,
}

/// A word or attribute of `admit:` or `deny:`.
#[derive(Debug)]
pub(crate) enum Access {
    /// The Boolean says whether the word is quoted.
    Word(BString, bool, Pos),
    Attr(Attr),
}

#[derive(Clone, Debug)]
pub(crate) enum Value {
    Word(BString, Pos),
    Text(BString, Pos),
    Call(Call),
    /// Only in `groups:`.
    Expression(Expression),
}

impl Value {
    /// The function calls in it.
    pub fn calls(&self) -> &[Call] {
        match self {
            Value::Call(call) => std::slice::from_ref(call),
            Value::Expression(expression) => &expression.calls,
            Value::Word(..) | Value::Text(..) => &[],
        }
    }

    pub fn pos(&self) -> &Pos {
        match self {
            Value::Word(_, pos) | Value::Text(_, pos) => pos,
            Value::Call(call) => &call.pos,
            Value::Expression(expression) => &expression.pos,
        }
    }
}

/// A class expression with function calls in it, such as `linux.!FileExists(/etc/motd)`.
#[derive(Clone, Debug)]
pub(crate) struct Expression {
    pub written: BString,
    /// `-EXPRESSION`: takes the class back.
    pub removes: bool,
    /// The expression with a made-up class in the place of each call: `linux.!call0`.
    pub class: ClassExpr,
    /// The expression with `any` in the place of each call and its `!`: `linux.any`. It shows what is required of the real classes.
    pub asked: ClassExpr,
    pub calls: Vec<Call>,
    /// The prefix of the made-up classes, such as `call`. The index in `calls` follows it.
    pub placeholder: String,
    pub pos: Pos,
}

impl Expression {
    /// The call that a name in `class` stands for.
    pub fn call(&self, name: &[u8]) -> Option<&Call> {
        let number = name.strip_prefix(self.placeholder.as_bytes())?;
        self.calls.get(std::str::from_utf8(number).ok()?.parse::<usize>().ok()?)
    }
}

/// A function call as written.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub name: BString,
    /// `!F(x)`
    pub negated: bool,
    /// The text between the brackets, for functions with a single argument.
    pub whole: BString,
    /// The arguments, quotes removed.
    pub args: Vec<BString>,
    pub pos: Pos,
}

impl Call {
    /// Whether its argument is a command line.
    pub fn runs_command(&self) -> bool {
        let name = self.name.to_ascii_lowercase();
        name.starts_with(b"exec") || name.starts_with(b"returnszero")
    }
}
