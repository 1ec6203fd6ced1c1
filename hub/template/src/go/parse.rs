//! The template parser, with the grammar, lookahead and error messages of Go's `text/template/parse`.

mod pipeline;

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use self::pipeline::FunctionCache;
use super::{
    Error,
    function::Functions,
    lex::{Keyword, Kind, Lexer, Token},
    quote::quoted,
    text::lossy,
    tree::{Arm, Branches, Command, Invocation, ParsedSource, Range, Span, Statement, Term, Tree, literal},
};

/// The maximum combined nesting depth of control structures and parentheses. It bounds recursion in the parser and
/// executor.
const NESTING_MAX: usize = 100;

/// The maximum size of a template in bytes, because offsets are stored in 32 bits.
const BYTES_MAX: usize = u32::MAX as usize;

/// The size of the token ring buffer. Lookahead needs three tokens (a variable, a space and the next token), rounded up
/// to a power of two.
const RECENT: usize = 4;

/// Parses `text` and returns its top-level template and all templates that it defines.
pub(super) fn parse(name: &str, text: &str, functions: &Functions) -> Result<Vec<Tree>, Error> {
    if text.len() > BYTES_MAX {
        return Err(Error::Limit { name: "bytes", limit: BYTES_MAX });
    }
    let end = Token { kind: Kind::End, span: Span::default() };
    let mut parser = Parser {
        source: name,
        functions,
        lexer: Lexer::new(text),
        tokens: [end; RECENT],
        lexed: 0,
        read: 0,
        nesting: 0,
        scope: Scope::default(),
        definitions: BTreeMap::new(),
        bound: FunctionCache::default(),
        parsed: ParsedSource::of(text),
        open: Open::default(),
    };
    let root = parser.top_level()?;
    parser.add(Cow::Borrowed(name), root, true)?;
    let (source, parsed) = (Arc::<str>::from(name), Arc::new(parser.parsed));
    let tree = |(name, Definition { root, is_text, is_empty }): (Cow<'_, str>, _)| Tree {
        name: if is_text { Arc::clone(&source) } else { name.into() },
        is_text,
        is_empty,
        source: Arc::clone(&source),
        parsed: Arc::clone(&parsed),
        root,
    };
    Ok(parser.definitions.into_iter().map(tree).collect())
}

struct Parser<'s> {
    source: &'s str,
    functions: &'s Functions,
    lexer: Lexer<'s>,
    /// A ring buffer of the most recent tokens, indexed by token number modulo [`RECENT`].
    tokens: [Token; RECENT],
    /// The number of tokens that the lexer has produced. `read` counts those that the parser has consumed.
    lexed: usize,
    read: usize,
    nesting: usize,
    scope: Scope<'s>,
    definitions: BTreeMap<Cow<'s, str>, Definition>,
    bound: FunctionCache<'s>,
    parsed: ParsedSource,
    open: Open,
}

/// The parser state that is reset inside a `define` or `block`.
#[derive(Default)]
struct Scope<'s> {
    /// The variables in scope, other than `$`.
    variables: Vec<&'s str>,
    ranges: usize,
    /// The opening delimiter of the action being parsed.
    action: Option<Token>,
}

/// A template found during parsing. Its fields have the same meaning as in [`Tree`].
struct Definition {
    root: Span,
    is_text: bool,
    is_empty: bool,
}

/// Stacks of the nodes of unfinished lists. The items of an inner list are above those of the outer one.
#[derive(Default)]
struct Open {
    statements: Vec<Statement>,
    arms: Vec<Arm>,
    commands: Vec<Command>,
    terms: Vec<Term>,
}

/// Finishes a node list by moving `open[from..]` to `ended`, and returns its span there.
fn close<N: Copy>(ended: &mut Vec<N>, open: &mut Vec<N>, from: usize) -> Span {
    let start = ended.len();
    ended.extend_from_slice(open.get(from..).unwrap_or_default());
    open.truncate(from);
    Span::new(start, ended.len())
}

/// The action that terminates a statement list: `{{end}}` or `{{else}}`.
enum Ending {
    End,
    Else,
}

type Outcome<T> = Result<T, Error>;

impl<'s> Parser<'s> {
    /// Consumes and returns the next token.
    #[inline]
    fn advance(&mut self) -> &Token {
        if self.read == self.lexed {
            self.lex();
        }
        self.read += 1;
        self.token(self.read)
    }

    #[inline(never)]
    fn lex(&mut self) {
        let Token { kind, span } = self.lexer.token();
        if let Some(place) = self.tokens.get_mut(self.lexed % RECENT) {
            // Assign the fields separately: copying the whole token stalls until both fields have been stored.
            place.kind = kind;
            place.span = span;
        }
        self.lexed += 1;
    }

    /// Returns the buffered token with the given 1-based number.
    fn token(&self, number: usize) -> &Token {
        let [first, ..] = &self.tokens;
        self.tokens.get(number.wrapping_sub(1) % RECENT).unwrap_or(first)
    }

    fn backup(&mut self) {
        self.read -= 1;
    }

    fn next(&mut self) -> Token {
        *self.advance()
    }

    fn peek(&mut self) -> &Token {
        if self.read == self.lexed {
            self.lex();
        }
        self.token(self.read + 1)
    }

    fn next_non_space(&mut self) -> Token {
        while self.advance().kind == Kind::Space {}
        *self.token(self.read)
    }

    fn peek_non_space(&mut self) -> &Token {
        while self.advance().kind == Kind::Space {}
        self.backup();
        self.token(self.read + 1)
    }

    fn fail<T>(&self, message: impl AsRef<str>) -> Outcome<T> {
        let line = self.lexer.line(*self.token(self.lexed));
        Err(Error::Template(format!("template: {}:{line}: {}", self.source, message.as_ref())))
    }

    fn unexpected<T>(&self, token: Token, context: &str) -> Outcome<T> {
        if token.kind != Kind::Error {
            return self.fail(format!("unexpected {} in {context}", self.lexer.describe(token)));
        }
        let message = &self.lexer.error;
        let line = self.scope.action.map(|action| self.lexer.line(action));
        match line.filter(|line| *line != self.lexer.line(token)) {
            None => self.fail(message),
            Some(line) => {
                let link = if message.ends_with(" action") { "" } else { " in action" };
                self.fail(format!("{message}{link} started at {}:{line}", self.source))
            }
        }
    }

    fn expect(&mut self, kind: Kind, context: &str) -> Outcome<()> {
        let token = self.next_non_space();
        if token.kind == kind { Ok(()) } else { self.unexpected(token, context) }
    }

    /// Runs the recursive grammar rule `part`, enforcing the nesting limit.
    fn nested<T>(&mut self, part: impl FnOnce(&mut Self) -> Outcome<T>) -> Outcome<T> {
        if self.nesting == NESTING_MAX {
            return Err(Error::Limit { name: "levels of nested actions", limit: NESTING_MAX });
        }
        self.nesting += 1;
        let parsed = part(self);
        self.nesting -= 1;
        parsed
    }

    fn add(&mut self, name: Cow<'s, str>, root: Span, is_text: bool) -> Outcome<()> {
        let is_empty = self.parsed.statements(root).iter().all(|statement| match statement {
            Statement::Text(text) => self.parsed.bytes(*text).trim_ascii().is_empty(),
            _ => false,
        });
        if self.definitions.get(&name).is_none_or(|known| known.is_empty) {
            self.definitions.insert(name, Definition { root, is_text, is_empty });
        } else if !is_empty {
            return self.fail(format!("template: multiple definition of template {}", quoted(&name)));
        }
        Ok(())
    }

    fn top_level(&mut self) -> Outcome<Span> {
        while self.peek().kind != Kind::End {
            if self.peek().kind == Kind::LeftDelimiter {
                let before = self.read;
                self.next();
                if self.next_non_space().kind == Kind::Keyword(Keyword::Define) {
                    self.definition()?;
                    continue;
                }
                self.read = before;
            }
            match self.text_or_action()? {
                Ok(statement) => self.open.statements.push(statement),
                Err(Ending::End) => return self.fail("unexpected {{end}}"),
                Err(Ending::Else) => return self.fail("unexpected {{else}}"),
            }
        }
        Ok(close(&mut self.parsed.statements, &mut self.open.statements, 0))
    }

    fn definition(&mut self) -> Outcome<()> {
        const CONTEXT: &str = "define clause";
        let outer = std::mem::take(&mut self.scope);
        let token = self.next_non_space();
        let name = self.template_name(token, CONTEXT)?;
        self.expect(Kind::RightDelimiter, CONTEXT)?;
        self.body(name, CONTEXT)?;
        self.scope = outer;
        Ok(())
    }

    /// Parses the body of a `define` or `block` up to its `{{end}}`, and registers it as `name`.
    fn body(&mut self, name: Cow<'s, str>, context: &str) -> Outcome<()> {
        let (root, ending) = self.nested(Self::statements)?;
        if matches!(ending, Ending::Else) {
            return self.fail(format!("unexpected {{{{else}}}} in {context}"));
        }
        self.add(name, root, false)
    }

    fn statements(&mut self) -> Outcome<(Span, Ending)> {
        let from = self.open.statements.len();
        while self.peek_non_space().kind != Kind::End {
            match self.text_or_action()? {
                Ok(statement) => self.open.statements.push(statement),
                Err(ending) => {
                    return Ok((close(&mut self.parsed.statements, &mut self.open.statements, from), ending));
                }
            }
        }
        self.fail("unexpected EOF")
    }

    fn text_or_action(&mut self) -> Outcome<Result<Statement, Ending>> {
        let token = self.next_non_space();
        match token.kind {
            Kind::Text => Ok(Ok(Statement::Text(token.span))),
            Kind::LeftDelimiter => {
                self.scope.action = Some(token);
                let action = self.action()?;
                self.scope.action = None;
                Ok(action)
            }
            _ => self.unexpected(token, "input"),
        }
    }

    fn action(&mut self) -> Outcome<Result<Statement, Ending>> {
        let token = self.next_non_space();
        let Kind::Keyword(keyword) = token.kind else {
            self.backup();
            return Ok(Ok(Statement::Action(self.pipeline("command", Kind::RightDelimiter)?)));
        };
        Ok(Ok(match keyword {
            Keyword::Block => self.block()?,
            Keyword::Break => self.leave_range("{{break}}", Statement::Break)?,
            Keyword::Continue => self.leave_range("{{continue}}", Statement::Continue)?,
            Keyword::Else => {
                // `else if` and `else with` continue in the same action.
                let next = self.peek_non_space().kind;
                if !matches!(next, Kind::Keyword(Keyword::If | Keyword::With)) {
                    self.expect(Kind::RightDelimiter, "else")?;
                }
                return Ok(Err(Ending::Else));
            }
            Keyword::End => {
                self.expect(Kind::RightDelimiter, "end")?;
                return Ok(Err(Ending::End));
            }
            Keyword::If => Statement::If(self.nested(|parser| parser.branches("if", Keyword::If))?),
            Keyword::With => Statement::With(self.nested(|parser| parser.branches("with", Keyword::With))?),
            Keyword::Range => Statement::Range(self.nested(Self::range)?),
            Keyword::Template => self.template()?,
            Keyword::Dot | Keyword::Nil | Keyword::Define => {
                self.backup();
                Statement::Action(self.pipeline("command", Kind::RightDelimiter)?)
            }
        }))
    }

    fn leave_range(&mut self, name: &str, statement: Statement) -> Outcome<Statement> {
        self.expect(Kind::RightDelimiter, name)?;
        if self.scope.ranges == 0 { self.fail(format!("{name} outside {{{{range}}}}")) } else { Ok(statement) }
    }

    /// Parses an `if` or `with`. An `else if` chain becomes a flat list, so long chains do not hit the nesting limit.
    fn branches(&mut self, context: &str, keyword: Keyword) -> Outcome<Branches> {
        let variables = self.scope.variables.len();
        let from = self.open.arms.len();
        let mut otherwise = Span::default();
        loop {
            let pipe = self.pipeline(context, Kind::RightDelimiter)?;
            let (body, ending) = self.statements()?;
            self.open.arms.push(Arm { pipe, body });
            if matches!(ending, Ending::End) {
                break;
            }
            if self.peek().kind != Kind::Keyword(keyword) {
                otherwise = self.otherwise()?;
                break;
            }
            self.next();
        }
        self.scope.variables.truncate(variables);
        Ok(Branches { arms: close(&mut self.parsed.arms, &mut self.open.arms, from), otherwise })
    }

    fn range(&mut self) -> Outcome<Range> {
        let variables = self.scope.variables.len();
        let pipe = self.pipeline("range", Kind::RightDelimiter)?;
        self.scope.ranges += 1;
        let (body, ending) = self.statements()?;
        self.scope.ranges -= 1;
        let otherwise = if matches!(ending, Ending::Else) { self.otherwise()? } else { Span::default() };
        self.scope.variables.truncate(variables);
        Ok(Range { pipe, body, otherwise })
    }

    fn otherwise(&mut self) -> Outcome<Span> {
        match self.statements()? {
            (statements, Ending::End) => Ok(statements),
            (_, Ending::Else) => self.fail("expected end; found {{else}}"),
        }
    }

    fn block(&mut self) -> Outcome<Statement> {
        const CONTEXT: &str = "block clause";
        let token = self.next_non_space();
        let name = self.template_name(token, CONTEXT)?;
        let pipe = self.pipeline(CONTEXT, Kind::RightDelimiter)?;
        let outer = std::mem::take(&mut self.scope);
        self.body(name, CONTEXT)?;
        self.scope = outer;
        Ok(Statement::Template(Invocation { name: token.span, pipe: Some(pipe) }))
    }

    fn template(&mut self) -> Outcome<Statement> {
        const CONTEXT: &str = "template clause";
        let token = self.next_non_space();
        self.template_name(token, CONTEXT)?;
        let pipe = if self.next_non_space().kind == Kind::RightDelimiter {
            None
        } else {
            self.backup();
            Some(self.pipeline(CONTEXT, Kind::RightDelimiter)?)
        };
        Ok(Statement::Template(Invocation { name: token.span, pipe }))
    }

    fn template_name(&mut self, token: Token, context: &str) -> Outcome<Cow<'s, str>> {
        if !matches!(token.kind, Kind::QuotedText | Kind::RawText) {
            return self.unexpected(token, context);
        }
        match self.literal(token)? {
            Cow::Borrowed(name) => Ok(lossy(name)),
            Cow::Owned(name) => Ok(lossy(&name).into_owned().into()),
        }
    }

    fn literal(&self, token: Token) -> Outcome<Cow<'s, [u8]>> {
        literal(self.lexer.text(token)).map_or_else(|| self.fail("invalid syntax"), Ok)
    }
}
