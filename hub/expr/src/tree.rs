//! The syntax tree of an expression.

/// A node of the syntax tree.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) kind: Box<NodeKind>,
    /// The byte offset that an error in this node reports.
    pub(crate) offset: usize,
    /// The number of levels from this node down. Evaluating and dropping the node recurse that deep.
    pub(crate) depth: usize,
}

#[derive(Debug)]
pub(crate) enum NodeKind {
    Nil,
    Bool(bool),
    Int(i64),
    Float(f64),
    String(String),
    List(Vec<Node>),
    Map(Vec<(Node, Node)>),
    /// A variable of the environment.
    Variable(String),
    /// A variable of `let`, by its position among those in scope.
    Local(usize),
    Pointer(Pointer),
    Not(Node),
    Negate(Node),
    Binary(Operator, Node, Node),
    /// Comparisons such as `1 < x <= 9`: the first operand, then each operator with its offset and right operand.
    Comparisons(Node, Vec<(Operator, usize, Node)>),
    /// `a ? b : c` or `if`. In `a ?: c`, `then` is absent.
    Conditional {
        condition: Node,
        then: Option<Node>,
        otherwise: Node,
    },
    Let {
        value: Node,
        body: Node,
    },
    /// Expressions separated by semicolons. The last one is the result.
    Sequence(Vec<Node>),
    /// `a.b`, `a[b]`, or with `is_optional`, `a?.b`.
    Member {
        object: Node,
        key: Node,
        is_optional: bool,
    },
    /// A call of a function value, or of a method if `callee` is a member.
    Call {
        callee: Node,
        arguments: Vec<Node>,
    },
    /// The members and calls that are skipped when a `?.` among them finds `nil`.
    Chain(Node),
    Slice {
        object: Node,
        from: Option<Node>,
        to: Option<Node>,
    },
    /// A call of a built-in function, by its index in the table of built-in functions.
    Builtin(usize, Vec<Node>),
    /// A call of a built-in function that evaluates `body` for each element. Without `body`, it uses the element.
    Loop {
        kind: LoopKind,
        list: Node,
        body: Option<Node>,
        extra: Option<Node>,
    },
}

impl NodeKind {
    /// Returns the depth of the deepest child, or 0 if there is none.
    pub(crate) fn child_depth(&self) -> usize {
        fn deepest<'n>(nodes: impl IntoIterator<Item = &'n Node>) -> usize {
            nodes.into_iter().map(|node| node.depth).max().unwrap_or_default()
        }
        match self {
            Self::Nil
            | Self::Bool(_)
            | Self::Int(_)
            | Self::Float(_)
            | Self::String(_)
            | Self::Variable(_)
            | Self::Local(_)
            | Self::Pointer(_) => 0,
            Self::Not(node) | Self::Negate(node) | Self::Chain(node) => node.depth,
            Self::List(nodes) | Self::Sequence(nodes) | Self::Builtin(_, nodes) => deepest(nodes),
            Self::Map(pairs) => deepest(pairs.iter().flat_map(|(key, value)| [key, value])),
            Self::Binary(_, first, second)
            | Self::Let { value: first, body: second }
            | Self::Member { object: first, key: second, .. } => first.depth.max(second.depth),
            Self::Comparisons(first, rest) => deepest(rest.iter().map(|(_, _, node)| node).chain([first])),
            Self::Conditional { condition, then, otherwise } => deepest(then.iter().chain([condition, otherwise])),
            Self::Call { callee, arguments } => deepest(arguments.iter().chain([callee])),
            Self::Slice { object: first, from: second, to: third }
            | Self::Loop { list: first, body: second, extra: third, .. } => {
                deepest(second.iter().chain(third).chain([first]))
            }
        }
    }
}

/// A value that a predicate can refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pointer {
    /// `#`, the current element.
    Element,
    /// `#index`.
    Index,
    /// `#acc`, the accumulator of `reduce`.
    Accumulator,
}

/// A binary operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operator {
    Or,
    And,
    Coalesce,
    Equal,
    NotEqual,
    Less,
    Greater,
    LessOrEqual,
    GreaterOrEqual,
    In,
    Matches,
    Contains,
    StartsWith,
    EndsWith,
    Range,
    Add,
    Subtract,
    Multiply,
    Divide,
    Modulo,
    Power,
}

/// The spelling and precedence of each operator. A higher precedence binds more tightly.
const OPERATORS: [(&str, Operator, u16); 24] = [
    ("or", Operator::Or, 10),
    ("||", Operator::Or, 10),
    ("and", Operator::And, 15),
    ("&&", Operator::And, 15),
    ("==", Operator::Equal, 20),
    ("!=", Operator::NotEqual, 20),
    ("<", Operator::Less, 20),
    (">", Operator::Greater, 20),
    ("<=", Operator::LessOrEqual, 20),
    (">=", Operator::GreaterOrEqual, 20),
    ("in", Operator::In, 20),
    ("matches", Operator::Matches, 20),
    ("contains", Operator::Contains, 20),
    ("startsWith", Operator::StartsWith, 20),
    ("endsWith", Operator::EndsWith, 20),
    ("..", Operator::Range, 25),
    ("+", Operator::Add, 30),
    ("-", Operator::Subtract, 30),
    ("*", Operator::Multiply, 60),
    ("/", Operator::Divide, 60),
    ("%", Operator::Modulo, 60),
    ("**", Operator::Power, 100),
    ("^", Operator::Power, 100),
    ("??", Operator::Coalesce, 500),
];

impl Operator {
    /// Returns the operator that is written as `text`, and its precedence.
    pub(crate) fn find(text: &str) -> Option<(Self, u16)> {
        OPERATORS.iter().find(|(name, ..)| *name == text).map(|(_, operator, precedence)| (*operator, *precedence))
    }

    pub(crate) fn name(self) -> &'static str {
        OPERATORS.iter().find(|(_, operator, _)| *operator == self).map_or("", |(name, ..)| name)
    }

    /// Returns whether the operator compares by order, and can therefore be chained.
    pub(crate) fn is_ordering(self) -> bool {
        matches!(self, Self::Less | Self::Greater | Self::LessOrEqual | Self::GreaterOrEqual)
    }

    /// Returns whether the operator can follow `not`, as in `not in`.
    pub(crate) fn is_negatable(self) -> bool {
        matches!(self, Self::In | Self::Matches | Self::Contains | Self::StartsWith | Self::EndsWith)
    }
}

/// A built-in function that takes a predicate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoopKind {
    All,
    Any,
    None,
    One,
    Count,
    Filter,
    Map,
    Sum,
    Find,
    FindIndex,
    FindLast,
    FindLastIndex,
    GroupBy,
    SortBy,
    Reduce,
}

impl LoopKind {
    pub(crate) fn find(name: &str) -> Option<Self> {
        Some(match name {
            "all" => Self::All,
            "any" => Self::Any,
            "none" => Self::None,
            "one" => Self::One,
            "count" => Self::Count,
            "filter" => Self::Filter,
            "map" => Self::Map,
            "sum" => Self::Sum,
            "find" => Self::Find,
            "findIndex" => Self::FindIndex,
            "findLast" => Self::FindLast,
            "findLastIndex" => Self::FindLastIndex,
            "groupBy" => Self::GroupBy,
            "sortBy" => Self::SortBy,
            "reduce" => Self::Reduce,
            _ => return None,
        })
    }
}
