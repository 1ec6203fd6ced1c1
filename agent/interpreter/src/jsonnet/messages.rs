//! Builds messages and source locations for Jsonnet errors. The library reports errors only as structured data.

use std::fmt::Debug;

use rsjsonnet_lang::{
    lexer::LexError,
    parser::{ActualToken, ExpectedToken, ParseError},
    program::{AnalyzeError, EvalErrorKind, EvalStackTraceItem, LoadError},
    span::SpanId,
};

pub(super) fn of_loading(error: &LoadError) -> (SpanId, String) {
    match error {
        LoadError::Lex(error) => match error {
            LexError::InvalidChar { span, chr } | LexError::InvalidEscapeInString { span, chr } => {
                (*span, format!("{}: {chr:?}", named(error)))
            }
            LexError::InvalidUtf8 { span, .. }
            | LexError::UnfinishedMultilineComment { span }
            | LexError::LeadingZeroInNumber { span }
            | LexError::MissingFracDigits { span }
            | LexError::MissingExpDigits { span }
            | LexError::MissingDigitAfterUnderscore { span }
            | LexError::ExpOverflow { span }
            | LexError::IncompleteUnicodeEscape { span }
            | LexError::InvalidUtf16EscapeSequence { span, .. }
            | LexError::UnfinishedString { span }
            | LexError::MissingLineBreakAfterTextBlockStart { span }
            | LexError::MissingWhitespaceTextBlockStart { span }
            | LexError::InvalidTextBlockTermination { span } => (*span, named(error)),
        },
        LoadError::Parse(ParseError::Expected { span, expected, instead }) => {
            let expected = expected.iter().map(|token| match token {
                ExpectedToken::Simple(token) => named(token),
                ExpectedToken::Ident => "a name".to_owned(),
                ExpectedToken::Expr => "an expression".to_owned(),
                ExpectedToken::BinaryOp => "an operator".to_owned(),
                other => named(other),
            });
            let found = match instead {
                ActualToken::Simple(token) => named(token),
                ActualToken::OtherOp(text) | ActualToken::Ident(text) => format!("`{text}`"),
                other => named(other),
            };
            (*span, format!("unexpected {found}; expected: {}", expected.collect::<Vec<_>>().join(", ")))
        }
        LoadError::Analyze(error) => match error {
            AnalyzeError::UnknownVariable { span, name }
            | AnalyzeError::RepeatedLocalName { repeated_span: span, name, .. }
            | AnalyzeError::RepeatedFieldName { repeated_span: span, name, .. }
            | AnalyzeError::RepeatedParamName { repeated_span: span, name, .. } => {
                (*span, format!("{}: {name}", named(error)))
            }
            AnalyzeError::SelfOutsideObject { self_span: span }
            | AnalyzeError::SuperOutsideObject { super_span: span }
            | AnalyzeError::DollarOutsideObject { dollar_span: span }
            | AnalyzeError::PositionalArgAfterNamed { arg_span: span }
            | AnalyzeError::TextBlockAsImportPath { span }
            | AnalyzeError::ComputedImportPath { span } => (*span, named(error)),
        },
    }
}

pub(super) fn of_evaluation(error: &EvalErrorKind) -> (Option<SpanId>, String) {
    use EvalErrorKind as Kind;

    let with = |detail: &str| format!("{}: {detail}", named(error));
    match error {
        Kind::ExplicitError { span, message } | Kind::AssertFailed { span, message: Some(message) } => {
            (Some(*span), message.clone())
        }
        Kind::Other { span, message } => (*span, message.clone()),
        Kind::InvalidIndexedType { span, got_type }
        | Kind::InvalidSlicedType { span, got_type }
        | Kind::SliceIndexOrStepIsNotNumber { span, got_type }
        | Kind::StringIndexIsNotNumber { span, got_type }
        | Kind::ArrayIndexIsNotNumber { span, got_type }
        | Kind::ObjectIndexIsNotString { span, got_type }
        | Kind::FieldNameIsNotString { span, got_type }
        | Kind::ForSpecValueIsNotArray { span, got_type }
        | Kind::InvalidUnaryOpType { span, rhs_type: got_type, .. }
        | Kind::CondIsNotBool { span, got_type } => (Some(*span), with(&named(got_type))),
        Kind::NumericIndexIsNotValid { span, index: name }
        | Kind::RepeatedFieldName { span, name }
        | Kind::UnknownObjectField { span, field_name: name } => (Some(*span), with(name)),
        Kind::NumericIndexOutOfRange { span, index, length } => {
            (Some(*span), format!("index {index} is out of range [0, {length})"))
        }
        Kind::FieldOfNonObject { span }
        | Kind::SuperWithoutSuperObject { span }
        | Kind::AssertFailed { span, message: None } => (Some(*span), named(error)),
        Kind::CallParamNotBound { span, param_name } => (*span, format!("missing argument: {param_name}")),
        Kind::UnknownCallParam { span, param_name } => (*span, format!("the function has no parameter {param_name}")),
        Kind::RepeatedCallParam { span, param_name } => (*span, with(param_name)),
        Kind::InvalidBinaryOpTypes { span, op, lhs_type, rhs_type } => (
            *span,
            format!("the operator `{}` cannot be applied to {} and {}", named(op), named(lhs_type), named(rhs_type)),
        ),
        Kind::CalleeIsNotFunction { span, .. }
        | Kind::TooManyCallArgs { span, .. }
        | Kind::NumberNotBitwiseSafe { span }
        | Kind::NumberOverflow { span }
        | Kind::NumberNan { span }
        | Kind::DivByZero { span }
        | Kind::ShiftByNegative { span } => (*span, named(error)),
        Kind::InvalidStdFuncArgType { func_name, arg_index, expected_types, got_type } => {
            let expected = expected_types.iter().map(named).collect::<Vec<_>>().join(" or ");
            (None, format!("argument {} of std.{func_name} must be {expected}, not {}", arg_index + 1, named(got_type)))
        }
        Kind::AssertEqualFailed { lhs, rhs } => (None, format!("assertion failed: {lhs} != {rhs}")),
        Kind::UnknownExtVar { name } => {
            (None, format!("undefined external variable {name}: set it in directory.jsonnet.extVars"))
        }
        Kind::ManifestFunction => (None, "a function cannot be part of a manifest".to_owned()),
        _ => (None, named(error)),
    }
}

pub(super) const fn span(frame: &EvalStackTraceItem) -> Option<SpanId> {
    use EvalStackTraceItem as Frame;

    match frame {
        Frame::Expr { span } | Frame::Variable { span, .. } | Frame::Import { span } => Some(*span),
        Frame::Call { span, .. } | Frame::ArrayItem { span, .. } | Frame::ObjectField { span, .. } => *span,
        _ => None,
    }
}

/// Returns the name of an enum variant as lower-case words, such as "unfinished string" for `UnfinishedString`.
fn named(variant: &impl Debug) -> String {
    let mut words = String::new();
    for letter in format!("{variant:?}").chars().take_while(char::is_ascii_alphanumeric) {
        if letter.is_ascii_uppercase() && !words.is_empty() {
            words.push(' ');
        }
        words.push(letter.to_ascii_lowercase());
    }
    words
}
