//! Parses the content of an action: pipelines, commands and terms.

use std::sync::Arc;

use super::{Kind, Outcome, Parser, Token, close};
use crate::go::{
    lex::Keyword,
    number::Number,
    quote::quoted,
    tree::{Command, Pipe, Span, Term, TermKind},
};

/// The number of slots in the function lookup cache. It is a power of two.
const PLACES: usize = 32;

/// A small cache from function names to their index in the parsed text. Templates use the same few functions
/// repeatedly.
pub(super) struct FunctionCache<'s>([(&'s str, Span); PLACES]);

impl Default for FunctionCache<'_> {
    fn default() -> Self {
        Self([("", Span::default()); PLACES])
    }
}

impl<'s> FunctionCache<'s> {
    /// Returns the cache slot for the function `name`.
    fn place(&mut self, name: &str) -> Option<&mut (&'s str, Span)> {
        let ends = [name.as_bytes().first(), name.as_bytes().last()].map(|byte| byte.copied().map_or(0, usize::from));
        let sum = ends.iter().fold(name.len(), |sum, byte| sum * 31 + byte);
        self.0.get_mut(sum % PLACES)
    }
}

impl<'s> Parser<'s> {
    pub(super) fn pipeline(&mut self, context: &str, end: Kind) -> Outcome<Pipe> {
        let position = self.peek_non_space().span.position();
        let (assigns, variables) = self.declarations(context)?;
        let from = self.open.commands.len();
        loop {
            let token = self.next_non_space();
            match token.kind {
                kind if kind == end => break,
                Kind::Bool
                | Kind::CharacterConstant
                | Kind::Complex
                | Kind::Field
                | Kind::Identifier
                | Kind::Number
                | Kind::RawText
                | Kind::QuotedText
                | Kind::Variable
                | Kind::LeftParenthesis
                | Kind::Keyword(Keyword::Dot | Keyword::Nil) => {
                    self.backup();
                    let command = self.command()?;
                    self.open.commands.push(command);
                }
                _ => return self.unexpected(token, context),
            }
        }
        let commands = close(&mut self.parsed.commands, &mut self.open.commands, from);
        if commands.is_empty() {
            return self.fail(format!("missing value for {context}"));
        }
        let mut later = self.parsed.commands(commands).iter().skip(1);
        match later.position(|command| self.parsed.terms(command.terms).first().is_some_and(Term::is_constant)) {
            Some(index) => self.fail(format!("non executable command in pipeline stage {}", index + 2)),
            None => Ok(Pipe { position, assigns, variables, commands }),
        }
    }

    /// Parses `$x :=`, `$x =` or, in a `range`, `$i, $x :=`. Returns whether the operator was `=`, and the variable
    /// names.
    fn declarations(&mut self, context: &str) -> Outcome<(bool, Span)> {
        let from = self.parsed.variables.len();
        let mut assigns = false;
        while self.peek_non_space().kind == Kind::Variable {
            let before = self.read;
            let variable = self.next();
            let next = self.next_non_space();
            let comma = next.kind == Kind::Character && self.lexer.text(next) == ",";
            if !comma && !matches!(next.kind, Kind::Assign | Kind::Declare) {
                // Also unread any space after the variable, because it separates arguments.
                self.read = before;
                break;
            }
            assigns = next.kind == Kind::Assign;
            self.parsed.variables.push(variable.span);
            self.scope.variables.push(self.lexer.text(variable));
            if !comma {
                break;
            }
            if context != "range" || self.parsed.variables.len() - from > 1 {
                return self.fail(format!("too many declarations in {context}"));
            }
            if !matches!(self.peek_non_space().kind, Kind::Variable | Kind::RightDelimiter | Kind::RightParenthesis) {
                return self.fail("range can only initialize variables");
            }
        }
        Ok((assigns, Span::new(from, self.parsed.variables.len())))
    }

    fn command(&mut self) -> Outcome<Command> {
        let from = self.open.terms.len();
        loop {
            self.peek_non_space();
            self.operand()?;
            let token = self.next();
            match token.kind {
                Kind::Space => continue,
                Kind::RightDelimiter | Kind::RightParenthesis => self.backup(),
                Kind::Pipe => {}
                _ => return self.unexpected(token, "operand"),
            }
            let terms = close(&mut self.parsed.terms, &mut self.open.terms, from);
            return if terms.is_empty() { self.fail("empty command") } else { Ok(Command { terms }) };
        }
    }

    /// Parses a term and any fields that directly follow it, and adds it to the current command.
    fn operand(&mut self) -> Outcome<()> {
        if !self.term()? {
            return Ok(());
        }
        let next = *self.peek();
        if next.kind != Kind::Field {
            return Ok(());
        }
        let further = self.further_fields(next);
        let Some(term) = self.open.terms.last_mut() else { return Ok(()) };
        // Go reports a chain's position as that of its first appended field.
        let position = std::mem::replace(&mut term.position, next.span.position());
        term.kind = match term.kind {
            TermKind::Field(fields) => TermKind::Field(fields.to(further)),
            TermKind::Variable { name, .. } => TermKind::Variable { name, fields: further },
            _ if term.is_constant() => {
                let term = self.parsed.shown(&*term).to_string();
                return self.fail(format!("unexpected . after term {}", quoted(&term)));
            }
            _ => {
                let place = self.parsed.terms.len();
                self.parsed.terms.push(Term { position, ..*term });
                TermKind::Chain { base: Span::new(place, place + 1), fields: further }
            }
        };
        Ok(())
    }

    /// Consumes consecutive field tokens starting with `first`, and returns their combined span.
    fn further_fields(&mut self, first: Token) -> Span {
        let mut last = first;
        while self.peek().kind == Kind::Field {
            last = self.next();
        }
        first.span.to(last.span)
    }

    /// Parses one term and returns whether there was one.
    fn term(&mut self) -> Outcome<bool> {
        let token = self.next_non_space();
        let kind = match token.kind {
            Kind::Identifier => TermKind::Function { name: token.span, function: self.function(token)? },
            Kind::Keyword(Keyword::Dot) => TermKind::Dot,
            Kind::Keyword(Keyword::Nil) => TermKind::Nil,
            Kind::Variable => {
                let name = self.lexer.text(token);
                if name != "$" && !self.scope.variables.contains(&name) {
                    return self.fail(format!("undefined variable {}", quoted(name)));
                }
                TermKind::Variable { name: token.span, fields: Span::default() }
            }
            Kind::Field => TermKind::Field(token.span),
            Kind::Bool => TermKind::Bool(self.lexer.text(token) == "true"),
            Kind::CharacterConstant | Kind::Number | Kind::Complex => {
                if let Err(message) = Number::read(self.lexer.text(token)) {
                    return self.fail(message);
                }
                TermKind::Number(token.span)
            }
            Kind::LeftParenthesis => {
                let context = "parenthesized pipeline";
                let pipe = self.nested(|parser| parser.pipeline(context, Kind::RightParenthesis))?;
                // A pipeline's position is that of its first token.
                self.open.terms.push(Term { position: pipe.position, kind: TermKind::Pipe(pipe) });
                return Ok(true);
            }
            Kind::QuotedText | Kind::RawText => {
                self.literal(token)?;
                TermKind::Text(token.span)
            }
            _ => {
                self.backup();
                return Ok(false);
            }
        };
        self.open.terms.push(Term { position: token.span.position(), kind });
        Ok(true)
    }

    /// Resolves a function name and returns its index in the parsed text's function list.
    fn function(&mut self, token: Token) -> Outcome<Span> {
        let name = self.lexer.text(token);
        if let Some((known, function)) = self.bound.place(name)
            && *known == name
        {
            return Ok(*function);
        }
        let Some(function) = self.functions.shared(name) else {
            return self.fail(format!("function {} not defined", quoted(name)));
        };
        let place = self.parsed.functions.len();
        self.parsed.functions.push(Arc::clone(function));
        let function = Span::new(place, place + 1);
        if let Some(place) = self.bound.place(name) {
            *place = (name, function);
        }
        Ok(function)
    }
}
