//! Parses operators, `let`, `if` and sequences by precedence climbing. Operands are parsed in [`operands`].

mod operands;

use std::collections::BTreeSet;

use windlass_template::sprig::check_regex;

use crate::{
    DEPTH_MAX, SOURCE_BYTES_MAX, builtins,
    error::Fault,
    lex::{self, Token, TokenKind},
    tree::{LoopKind, Node, NodeKind, Operator},
};

/// The precedence of `not` and `!`.
const NOT_PRECEDENCE: u16 = 50;

/// The precedence of a sign.
const SIGN_PRECEDENCE: u16 = 90;

/// A syntax tree, and the inputs that it depends on.
pub(crate) struct Parsed {
    pub(crate) root: Node,
    pub(crate) variables: BTreeSet<String>,
    pub(crate) reads_clock: bool,
}

pub(crate) fn parse(source: &str) -> Result<Parsed, Fault> {
    if source.len() > SOURCE_BYTES_MAX {
        return Err(Fault::limit(SOURCE_BYTES_MAX, "bytes"));
    }
    let tokens = lex::tokens(source)?;
    let mut parser = Parser { rest: &tokens, ..Parser::default() };
    let root = parser.sequence()?;
    if parser.peek().kind != TokenKind::End {
        return Err(parser.unexpected());
    }
    Ok(Parsed { root, variables: parser.variables, reads_clock: parser.reads_clock })
}

/// The token after the last one.
static END: Token<'static> = Token { kind: TokenKind::End, text: "", offset: 0 };

#[derive(Default)]
struct Parser<'t> {
    rest: &'t [Token<'t>],
    /// The number of expressions that are being parsed, which bounds the parser's own recursion.
    depth: usize,
    /// The built-in functions whose predicates enclose the current token, innermost last.
    loops: Vec<LoopKind>,
    /// The names of the `let` variables in scope, outermost first.
    locals: Vec<&'t str>,
    variables: BTreeSet<String>,
    reads_clock: bool,
}

/// Creates a node, unless the tree would become too deep.
fn node(offset: usize, kind: NodeKind) -> Result<Node, Fault> {
    let depth = kind.child_depth() + 1;
    if depth > DEPTH_MAX {
        return Err(too_deep(offset));
    }
    Ok(Node { kind: Box::new(kind), offset, depth })
}

fn too_deep(offset: usize) -> Fault {
    Fault::limit(DEPTH_MAX, "levels of nesting").at(offset)
}

impl<'t> Parser<'t> {
    fn peek(&self) -> &'t Token<'t> {
        self.rest.first().unwrap_or(&END)
    }

    /// Consumes the next token. The end is never consumed, so that errors can report its position.
    fn advance(&mut self) -> &'t Token<'t> {
        let token = self.peek();
        if token.kind != TokenKind::End {
            self.rest = self.rest.get(1..).unwrap_or_default();
        }
        token
    }

    fn is_at(&self, symbol: &str) -> bool {
        self.peek().kind == TokenKind::Symbol && self.peek().text == symbol
    }

    /// Consumes the next token if it is `symbol`.
    fn accept(&mut self, symbol: &str) -> bool {
        let is_there = self.is_at(symbol);
        if is_there {
            self.advance();
        }
        is_there
    }

    fn expect(&mut self, symbol: &str) -> Result<(), Fault> {
        if self.accept(symbol) { Ok(()) } else { Err(self.expected(&format!("{symbol:?}"))) }
    }

    fn expect_name(&mut self) -> Result<&'t Token<'t>, Fault> {
        if self.peek().kind == TokenKind::Name { Ok(self.advance()) } else { Err(self.expected("a name")) }
    }

    fn describe_next(&self) -> String {
        match self.peek() {
            Token { kind: TokenKind::End, .. } => "unexpected end of expression".to_owned(),
            Token { text, .. } => format!("unexpected token {text:?}"),
        }
    }

    fn unexpected(&self) -> Fault {
        let hint = if self.is_at("=") { ": use == to compare" } else { "" };
        Fault::syntax(self.peek().offset, self.describe_next() + hint)
    }

    fn expected(&self, wanted: &str) -> Fault {
        Fault::syntax(self.peek().offset, format!("{}: expected {wanted}", self.describe_next()))
    }

    fn sequence(&mut self) -> Result<Node, Fault> {
        let first = self.expression(0)?;
        if !self.is_at(";") {
            return Ok(first);
        }
        let offset = first.offset;
        let mut nodes = vec![first];
        while self.accept(";") && self.peek().kind != TokenKind::End {
            nodes.push(self.expression(0)?);
        }
        node(offset, NodeKind::Sequence(nodes))
    }

    /// Parses an expression whose operators have at least the precedence `minimum`.
    fn expression(&mut self, minimum: u16) -> Result<Node, Fault> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(too_deep(self.peek().offset));
        }
        let parsed = match minimum {
            0 if self.accept("let") => self.declaration(),
            0 if self.accept("if") => self.if_else(),
            0 => self.operations(0).and_then(|condition| self.conditional(condition)),
            _ => self.operations(minimum),
        };
        self.depth -= 1;
        parsed
    }

    fn declaration(&mut self) -> Result<Node, Fault> {
        let name = self.expect_name()?;
        if self.locals.contains(&name.text)
            || builtins::find(name.text).is_some()
            || LoopKind::find(name.text).is_some()
        {
            return Err(Fault::syntax(name.offset, format!("cannot redeclare {}: choose another name", name.text)));
        }
        self.expect("=")?;
        let value = self.expression(0)?;
        self.expect(";")?;
        self.locals.push(name.text);
        let body = self.sequence()?;
        self.locals.pop();
        node(name.offset, NodeKind::Let { value, body })
    }

    fn if_else(&mut self) -> Result<Node, Fault> {
        let condition = self.expression(0)?;
        let then = Some(self.block()?);
        self.expect("else")?;
        let otherwise = if self.is_at("if") { self.expression(0)? } else { self.block()? };
        node(condition.offset, NodeKind::Conditional { condition, then, otherwise })
    }

    fn block(&mut self) -> Result<Node, Fault> {
        self.expect("{")?;
        let body = self.sequence()?;
        self.expect("}")?;
        Ok(body)
    }

    fn conditional(&mut self, mut condition: Node) -> Result<Node, Fault> {
        while self.is_at("?") {
            let offset = self.advance().offset;
            let then = if self.is_at(":") { None } else { Some(self.expression(0)?) };
            self.expect(":")?;
            let otherwise = self.expression(0)?;
            condition = node(offset, NodeKind::Conditional { condition, then, otherwise })?;
        }
        Ok(condition)
    }

    fn operations(&mut self, minimum: u16) -> Result<Node, Fault> {
        let mut left = self.unary()?;
        let mut follows_coalesce = false;
        loop {
            if minimum == 0 && self.accept("|") {
                let name = self.expect_name()?;
                left = self.function_call(name, Some(left))?;
                follows_coalesce = false;
                continue;
            }
            let Some((operator, precedence)) = self.peek_operator().filter(|(_, found)| *found >= minimum) else {
                return Ok(left);
            };
            if follows_coalesce && operator != Operator::Coalesce {
                let message = format!("{} and ?? cannot be mixed: wrap one of them in parentheses", operator.name());
                return Err(Fault::syntax(self.peek().offset, message));
            }
            follows_coalesce = operator == Operator::Coalesce;
            left = if operator.is_ordering() {
                self.comparisons(left, precedence)?
            } else {
                self.binary(left, operator, precedence)?
            };
        }
    }

    /// Returns the next binary operator and its precedence, looking past the `not` of `not in`.
    fn peek_operator(&self) -> Option<(Operator, u16)> {
        let is_negated = self.is_at("not");
        let token = self.rest.get(usize::from(is_negated)).filter(|token| token.kind == TokenKind::Symbol)?;
        Operator::find(token.text).filter(|(operator, _)| !is_negated || operator.is_negatable())
    }

    fn binary(&mut self, left: Node, operator: Operator, precedence: u16) -> Result<Node, Fault> {
        let is_negated = self.accept("not");
        let offset = self.advance().offset;
        let right = self.expression(if operator == Operator::Power { precedence } else { precedence + 1 })?;
        if let (Operator::Matches, NodeKind::String(pattern)) = (operator, &*right.kind) {
            check_regex(pattern).map_err(|message| Fault::syntax(right.offset, message))?;
        }
        let operation = node(offset, NodeKind::Binary(operator, left, right))?;
        if is_negated { node(offset, NodeKind::Not(operation)) } else { Ok(operation) }
    }

    fn comparisons(&mut self, first: Node, precedence: u16) -> Result<Node, Fault> {
        let mut rest = Vec::new();
        while let Some((operator, _)) = self.peek_operator().filter(|(operator, _)| operator.is_ordering()) {
            let offset = self.advance().offset;
            rest.push((operator, offset, self.expression(precedence + 1)?));
        }
        node(first.offset, NodeKind::Comparisons(first, rest))
    }

    fn unary(&mut self) -> Result<Node, Fault> {
        let offset = self.peek().offset;
        if self.accept("not") || self.accept("!") {
            return node(offset, NodeKind::Not(self.expression(NOT_PRECEDENCE)?));
        }
        if self.accept("-") {
            return node(offset, NodeKind::Negate(self.expression(SIGN_PRECEDENCE)?));
        }
        if self.accept("+") { self.expression(SIGN_PRECEDENCE) } else { self.operand() }
    }
}
