//! Parses literals, variables, calls, members and slices.

use super::{Parser, node};
use crate::{
    builtins,
    error::{ErrorKind, Fault},
    lex::{Token, TokenKind, is_name_character, split_radix},
    tree::{LoopKind, Node, NodeKind, Pointer},
};

impl<'t> Parser<'t> {
    pub(super) fn operand(&mut self) -> Result<Node, Fault> {
        let token = self.peek();
        let start = match (&token.kind, token.text) {
            (TokenKind::Number, _) => return node(token.offset, number(self.advance())?),
            (TokenKind::Name, _) => self.named()?,
            (TokenKind::String(value), _) => node(self.advance().offset, NodeKind::String(value.clone()))?,
            (TokenKind::Pointer, _) => self.pointer()?,
            // In a predicate, `.name` is short for `#.name`.
            (TokenKind::Symbol, ".") if !self.loops.is_empty() => {
                node(token.offset, NodeKind::Pointer(Pointer::Element))?
            }
            (TokenKind::Symbol, "(") => self.parenthesized()?,
            (TokenKind::Symbol, "[") => self.list()?,
            (TokenKind::Symbol, "{") => self.map()?,
            (TokenKind::Symbol, "::") => {
                self.advance();
                let name = self.expect_name()?;
                self.function_call(name, None)?
            }
            _ => return Err(self.unexpected()),
        };
        self.suffixes(start)
    }

    fn parenthesized(&mut self) -> Result<Node, Fault> {
        self.expect("(")?;
        let inner = self.sequence()?;
        self.expect(")")?;
        Ok(inner)
    }

    fn named(&mut self) -> Result<Node, Fault> {
        let name = self.advance();
        match name.text {
            "true" | "false" => node(name.offset, NodeKind::Bool(name.text == "true")),
            "nil" => node(name.offset, NodeKind::Nil),
            _ if self.is_at("(") => self.function_call(name, None),
            _ => self.variable(name),
        }
    }

    fn variable(&mut self, name: &Token<'_>) -> Result<Node, Fault> {
        if let Some(position) = self.locals.iter().position(|local| *local == name.text) {
            return node(name.offset, NodeKind::Local(position));
        }
        if name.text == "$env" {
            let message = "$env is not supported: name the variable directly";
            return Err(Fault::new(ErrorKind::Unsupported, message).at(name.offset));
        }
        // Unless `time` is followed by another member's name, the expression can reach `time.Now`.
        let is_other_member = self.is_at(".") && self.rest.get(1).is_some_and(|member| member.text != "Now");
        self.reads_clock |= name.text == "time" && !is_other_member;
        self.variables.insert(name.text.to_owned());
        node(name.offset, NodeKind::Variable(name.text.to_owned()))
    }

    fn pointer(&mut self) -> Result<Node, Fault> {
        let token = self.advance();
        let invalid = |problem: &str| Err(Fault::syntax(token.offset, format!("{} {problem}", token.text)));
        let pointer = match (token.text, self.loops.last()) {
            (_, None) => {
                return invalid("is allowed only in a predicate, such as the second argument of filter, map or all");
            }
            ("#", _) => Pointer::Element,
            ("#index", _) => Pointer::Index,
            ("#acc", Some(LoopKind::Reduce)) => Pointer::Accumulator,
            _ => return invalid("is not defined here"),
        };
        node(token.offset, NodeKind::Pointer(pointer))
    }

    /// Parses items that are separated by commas, and the closing bracket. A trailing comma is allowed.
    fn separated<T>(&mut self, close: &str, item: fn(&mut Self) -> Result<T, Fault>) -> Result<Vec<T>, Fault> {
        let mut items = Vec::new();
        while !self.is_at(close) {
            items.push(item(self)?);
            if !self.accept(",") {
                break;
            }
        }
        self.expect(close)?;
        Ok(items)
    }

    fn list(&mut self) -> Result<Node, Fault> {
        let offset = self.advance().offset;
        node(offset, NodeKind::List(self.separated("]", |parser| parser.expression(0))?))
    }

    fn map(&mut self) -> Result<Node, Fault> {
        let offset = self.advance().offset;
        node(offset, NodeKind::Map(self.separated("}", Self::pair)?))
    }

    fn pair(&mut self) -> Result<(Node, Node), Fault> {
        let token = self.peek();
        let key = match &token.kind {
            TokenKind::String(value) => node(self.advance().offset, NodeKind::String(value.clone()))?,
            TokenKind::Name | TokenKind::Number => node(self.advance().offset, NodeKind::String(token.text.into()))?,
            _ if self.is_at("(") => self.expression(0)?,
            _ => return Err(self.expected("a map key")),
        };
        self.expect(":")?;
        Ok((key, self.expression(0)?))
    }

    fn arguments(&mut self) -> Result<Vec<Node>, Fault> {
        self.expect("(")?;
        self.separated(")", |parser| parser.expression(0))
    }

    /// Parses the arguments of the function `name`. `piped` is the first argument, if a pipe supplies it.
    pub(super) fn function_call(&mut self, name: &Token<'_>, piped: Option<Node>) -> Result<Node, Fault> {
        if let Some(kind) = LoopKind::find(name.text) {
            return node(name.offset, self.loop_call(kind, piped)?);
        }
        let mut arguments: Vec<Node> = piped.into_iter().collect();
        arguments.extend(self.arguments()?);
        let Some(index) = builtins::find(name.text) else {
            // As in Argo CD, an unknown function fails only its own condition, and only when it is reached.
            return node(name.offset, NodeKind::Call { callee: self.variable(name)?, arguments });
        };
        builtins::check_count(index, arguments.len()).map_err(|message| Fault::syntax(name.offset, message))?;
        self.reads_clock |= name.text == "now";
        node(name.offset, NodeKind::Builtin(index, arguments))
    }

    fn loop_call(&mut self, kind: LoopKind, piped: Option<Node>) -> Result<NodeKind, Fault> {
        self.expect("(")?;
        let (list, has_more) = match piped {
            Some(list) => (list, true),
            None => (self.expression(0)?, self.accept(",")),
        };
        let body = if has_more && !self.is_at(")") { Some(self.predicate(kind)?) } else { None };
        if body.is_none() && !matches!(kind, LoopKind::Count | LoopKind::Sum) {
            return Err(self.expected("a predicate"));
        }
        let has_extra = self.accept(",") && !self.is_at(")") && matches!(kind, LoopKind::SortBy | LoopKind::Reduce);
        let extra = if has_extra { Some(self.expression(0)?) } else { None };
        if has_extra {
            self.accept(",");
        }
        self.expect(")")?;
        Ok(NodeKind::Loop { kind, list, body, extra })
    }

    fn predicate(&mut self, kind: LoopKind) -> Result<Node, Fault> {
        self.loops.push(kind);
        let body = if self.is_at("{") { self.block() } else { self.expression(0) };
        self.loops.pop();
        body
    }

    fn suffixes(&mut self, mut object: Node) -> Result<Node, Fault> {
        loop {
            let is_optional = self.accept("?.");
            object = if self.is_at("[") {
                self.subscript(object, is_optional)?
            } else if is_optional || self.accept(".") {
                self.member(object, is_optional)?
            } else {
                return Ok(object);
            };
        }
    }

    /// Parses the name after a dot, and the arguments if it is called. The member continues a chain that ends before it.
    fn member(&mut self, object: Node, is_optional: bool) -> Result<Node, Fault> {
        let name = self.peek();
        if !matches!(name.kind, TokenKind::Name | TokenKind::Symbol) || !name.text.starts_with(is_name_character) {
            return Err(self.expected("a name"));
        }
        let offset = self.advance().offset;
        let (object, is_chain) = match *object.kind {
            NodeKind::Chain(inner) => (inner, true),
            kind => (Node { kind: Box::new(kind), offset: object.offset, depth: object.depth }, is_optional),
        };
        let key = node(offset, NodeKind::String(name.text.to_owned()))?;
        let mut member = node(offset, NodeKind::Member { object, key, is_optional })?;
        if self.is_at("(") {
            member = node(offset, NodeKind::Call { callee: member, arguments: self.arguments()? })?;
        }
        if is_chain { node(offset, NodeKind::Chain(member)) } else { Ok(member) }
    }

    /// Parses an index or a slice. As in expr-lang, it does not continue a chain, so `a?.b[0]` fails if `a` is `nil`.
    fn subscript(&mut self, object: Node, is_optional: bool) -> Result<Node, Fault> {
        let offset = self.advance().offset;
        let from = if self.is_at(":") { None } else { Some(self.expression(0)?) };
        let parsed = match (from, self.accept(":")) {
            (Some(key), false) => {
                let member = node(offset, NodeKind::Member { object, key, is_optional })?;
                if is_optional { node(offset, NodeKind::Chain(member))? } else { member }
            }
            (from, _) => {
                let to = if self.is_at("]") { None } else { Some(self.expression(0)?) };
                node(offset, NodeKind::Slice { object, from, to })?
            }
        };
        self.expect("]")?;
        Ok(parsed)
    }
}

fn number(token: &Token<'_>) -> Result<NodeKind, Fault> {
    let (radix, digits) = split_radix(token.text);
    let digits = digits.replace('_', "");
    let parsed = if radix == 10 && digits.contains(['.', 'e', 'E']) {
        digits.parse::<f64>().ok().filter(|number| number.is_finite()).map(NodeKind::Float)
    } else {
        i64::from_str_radix(&digits, radix).ok().map(NodeKind::Int)
    };
    parsed.ok_or_else(|| Fault::syntax(token.offset, format!("the number {} is invalid or out of range", token.text)))
}
