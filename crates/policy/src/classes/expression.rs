//! Class expressions: `!` binds tightest, then `.` and `&`, then `|`; parentheses group. Parsed once and evaluated
//! against any set of classes.

use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};
pub use dsau_base::text::canonify;

/// Limit of nested parentheses; the parser is recursive.
const MAX_DEPTH: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClassExprError {
    #[error("class predicate nests more than {MAX_DEPTH} levels deep")]
    TooDeep,
    #[error("Bracket mismatch, in [class={0}]")]
    Brackets(BString),
    #[error("'{0}' is not a class operator, in [class={1}]")]
    Operator(char, BString),
    #[error("Illegal character ({0}) in [class={1}]")]
    Character(BString, BString),
}

/// A class predicate as written and as parsed. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ClassExpr(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    text: BString,
    node: Node,
}

#[derive(Debug)]
enum Node {
    /// An empty term. `a..b` is false, and so is its negation.
    Empty,
    Name(BString),
    Not(Box<Node>),
    And(Vec<Node>),
    Or(Vec<Node>),
}

impl PartialEq for ClassExpr {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.text == other.0.text
    }
}

/// Whether a predicate may contain this byte.
pub(crate) fn is_class_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte >= 0x80 || b".|&!,;()_".contains(&byte)
}

impl ClassExpr {
    /// The predicate that is always true.
    pub fn any() -> Self {
        ClassExpr(Arc::new(Inner {
            text: "any".into(),
            node: Node::Name("any".into()),
        }))
    }

    /// The predicate that never holds, whichever classes are defined.
    pub(crate) fn never() -> Self {
        ClassExpr(Arc::new(Inner {
            text: "!any".into(),
            node: Node::Empty,
        }))
    }

    /// In a check: a predicate that only the host can decide, because nothing defines its class.
    pub(crate) fn undecided() -> Self {
        let name = BString::from("dsau_undecided");
        ClassExpr(Arc::new(Inner {
            text: name.clone(),
            node: Node::Name(name),
        }))
    }

    /// Parses a predicate without its `::`.
    pub fn parse(text: impl AsRef<[u8]>) -> Result<Self, ClassExprError> {
        let text = text.as_ref();
        let mut parser = Parser { text, at: 0 };
        let node = parser.or(0)?;
        match parser.peek() {
            None => Ok(ClassExpr(Arc::new(Inner {
                text: text.into(),
                node,
            }))),
            Some(b')') => Err(ClassExprError::Brackets(text.into())),
            Some(byte) => Err(illegal(byte, text)),
        }
    }

    /// The predicate that holds where both do. It is parsed from the joined texts; if that fails, the result is just `other`.
    pub(crate) fn and(&self, other: &ClassExpr) -> ClassExpr {
        let term = |class: &ClassExpr| match class.text() {
            text if text.contains(&b'|') => format!("({text})"),
            text => text.to_string(),
        };
        match (self.is_any(), other.is_any()) {
            (true, _) => other.clone(),
            (_, true) => self.clone(),
            _ => ClassExpr::parse(format!("{}.{}", term(self), term(other))).unwrap_or_else(|_| other.clone()),
        }
    }

    /// The predicate that holds where either does. It is parsed from the joined texts; if that fails, the result is just `self`.
    pub(crate) fn or(&self, other: &ClassExpr) -> ClassExpr {
        ClassExpr::parse(bstr::join("|", [self.text(), other.text()])).unwrap_or_else(|_| self.clone())
    }

    /// The predicate as written, without the `::`.
    pub fn text(&self) -> &BStr {
        self.0.text.as_ref()
    }

    /// Whether it is exactly `any`.
    pub fn is_any(&self) -> bool {
        self.0.text == "any"
    }

    /// The class names, in text order, without duplicates.
    pub fn names(&self) -> Vec<&BStr> {
        let mut names = Vec::new();
        collect(&self.0.node, &mut names);
        names
    }

    /// Evaluates the predicate; `is_defined` tells whether a class is defined.
    pub fn eval(&self, is_defined: &dyn Fn(&BStr) -> bool) -> bool {
        eval(&self.0.node, is_defined)
    }

    /// Whether the predicate may become true when more classes are defined later. Names that `maybe` accepts count as
    /// true, and every negation counts as possible.
    pub fn could(&self, maybe: &dyn Fn(&BStr) -> bool) -> bool {
        could(&self.0.node, maybe)
    }
}

fn eval(node: &Node, is_defined: &dyn Fn(&BStr) -> bool) -> bool {
    match node {
        Node::Empty => false,
        Node::Name(name) => is_defined(name.as_ref()),
        Node::Not(inner) => !eval(inner, is_defined),
        Node::And(terms) => terms.iter().all(|term| eval(term, is_defined)),
        Node::Or(terms) => terms.iter().any(|term| eval(term, is_defined)),
    }
}

fn collect<'a>(node: &'a Node, names: &mut Vec<&'a BStr>) {
    match node {
        Node::Empty => {}
        Node::Name(name) if names.contains(&name.as_bstr()) => {}
        Node::Name(name) => names.push(name.as_bstr()),
        Node::Not(inner) => collect(inner, names),
        Node::And(terms) | Node::Or(terms) => {
            for term in terms {
                collect(term, names);
            }
        }
    }
}

fn could(node: &Node, maybe: &dyn Fn(&BStr) -> bool) -> bool {
    match node {
        Node::Empty => false,
        Node::Name(name) => maybe(name.as_ref()),
        Node::Not(_) => true,
        Node::And(terms) => terms.iter().all(|term| could(term, maybe)),
        Node::Or(terms) => terms.iter().any(|term| could(term, maybe)),
    }
}

fn illegal(byte: u8, text: &[u8]) -> ClassExprError {
    match byte {
        b',' | b';' => ClassExprError::Operator(byte.into(), text.into()),
        _ => ClassExprError::Character([byte].into(), text.into()),
    }
}

struct Parser<'a> {
    text: &'a [u8],
    at: usize,
}

impl Parser<'_> {
    fn peek(&self) -> Option<u8> {
        self.text.get(self.at).copied()
    }

    fn or(&mut self, depth: usize) -> Result<Node, ClassExprError> {
        let mut terms = vec![self.and(depth)?];
        while self.peek() == Some(b'|') {
            self.at += 1;
            terms.push(self.and(depth)?);
        }
        Ok(join_terms(terms, Node::Or))
    }

    fn and(&mut self, depth: usize) -> Result<Node, ClassExprError> {
        let mut terms = vec![self.term(depth)?];
        while matches!(self.peek(), Some(b'.' | b'&')) {
            self.at += 1;
            terms.push(self.term(depth)?);
        }
        Ok(join_terms(terms, Node::And))
    }

    fn term(&mut self, depth: usize) -> Result<Node, ClassExprError> {
        let mut negated = false;
        while self.peek() == Some(b'!') {
            self.at += 1;
            negated = !negated;
        }

        let node = match self.peek() {
            Some(b'(') if depth == MAX_DEPTH => return Err(ClassExprError::TooDeep),
            Some(b'(') => {
                self.at += 1;
                let inner = self.or(depth + 1)?;
                if self.peek() != Some(b')') {
                    return Err(match self.peek() {
                        Some(byte) => illegal(byte, self.text),
                        None => ClassExprError::Brackets(self.text.into()),
                    });
                }
                self.at += 1;
                inner
            }
            _ => {
                let start = self.at;
                while self
                    .peek()
                    .is_some_and(|b| b.is_ascii_alphanumeric() || b == b'_' || b >= 0x80)
                {
                    self.at += 1;
                }
                match &self.text[start..self.at] {
                    b"" => return Ok(Node::Empty),
                    name => Node::Name(canonify(name)),
                }
            }
        };
        Ok(match node {
            // A negated empty term stays false.
            Node::Empty => Node::Empty,
            node if negated => Node::Not(Box::new(node)),
            node => node,
        })
    }
}

/// A single term stands for itself; several terms are joined by `many`.
fn join_terms(mut terms: Vec<Node>, many: fn(Vec<Node>) -> Node) -> Node {
    match terms.pop() {
        Some(term) if terms.is_empty() => term,
        Some(term) => {
            terms.push(term);
            many(terms)
        }
        None => Node::Empty,
    }
}
