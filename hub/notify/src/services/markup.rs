//! Keeps a printed value from being read as the markup of a service: a mention, a link, a tag or a part of a URL.
//!
//! The template's own text is never changed. It decides the place of each value, such as a link's target or a code block.

use std::borrow::Cow;

use windlass_formats::percent;

use super::kind::ServiceKind;

/// The invisible character that ends a mention, which no service lets a sender escape.
const ZERO_WIDTH_SPACE: char = '\u{200b}';
/// The character references that Go's `html` function produces. They are not escaped again.
const REFERENCES: [&str; 5] = ["&amp;", "&lt;", "&gt;", "&#34;", "&#39;"];

/// A part of a string that a template has produced.
#[derive(Clone, Debug)]
pub(super) struct Segment<'a> {
    pub(super) text: Cow<'a, str>,
    pub(super) role: Role,
}

/// The origin of a [`Segment`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// The template's own text, or a value that it has requested unchanged.
    Markup,
    Value,
    /// A value that is percent-encoded, and in which a `+` stands for a space.
    QueryEncodedValue,
}

/// The language in which a service reads a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Markup {
    Plain,
    Html,
    Url,
    /// A body of the type `application/x-www-form-urlencoded`.
    Form,
    Slack,
    Mattermost,
    Teams,
    GoogleChat,
    /// The mode `Markdown` of Telegram's Bot API.
    Telegram,
    /// Telegram's text without a mode, which still has mentions.
    TelegramPlain,
}

/// The position of a string in a service's JSON.
#[derive(Clone, Copy, Debug)]
pub(super) struct FieldPlace<'a> {
    /// The field that contains the string's object, or the list of that object.
    pub(super) parent: &'a str,
    /// The `type` of the string's object, or an empty string.
    pub(super) object_type: &'a str,
    pub(super) name: &'a str,
}

/// The place of a value in Markdown, or in Slack's text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Place {
    #[default]
    Text,
    /// Code that this number of backticks has opened.
    Code(usize),
    /// Telegram's bold or italic text, which this character has opened.
    Emphasis(char),
    LinkLabel,
    LinkTarget,
}

/// The place of a character in an HTTP URL that is a part of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UrlPart {
    Outside,
    Host,
    /// The path, query or fragment.
    Path,
}

impl UrlPart {
    /// Returns the place of `character`, which follows `output`.
    fn of_next(self, output: &str, character: char) -> Self {
        let is_in = |others: &str| character.is_alphanumeric() || others.contains(character);
        match self {
            Self::Outside if is_in("") && (output.ends_with("https://") || output.ends_with("http://")) => Self::Host,
            Self::Host if matches!(character, '/' | '?' | '#') => Self::Path,
            Self::Host if is_in("-._:@%") => Self::Host,
            Self::Path if is_in("-._~:/?#@!$&'+,;=%") => Self::Path,
            Self::Outside | Self::Host | Self::Path => Self::Outside,
        }
    }
}

impl Markup {
    /// Returns the markup of a service's `message`, unless its settings select another.
    pub(super) const fn of_kind(kind: ServiceKind) -> Self {
        match kind {
            ServiceKind::GoogleChat => Self::GoogleChat,
            ServiceKind::Mattermost => Self::Mattermost,
            ServiceKind::Slack => Self::Slack,
            ServiceKind::Teams => Self::Teams,
            ServiceKind::Telegram => Self::Telegram,
            ServiceKind::Alertmanager
            | ServiceKind::Email
            | ServiceKind::Github
            | ServiceKind::Grafana
            | ServiceKind::Opsgenie
            | ServiceKind::PagerDuty
            | ServiceKind::Webhook => Self::Plain,
        }
    }

    /// Returns the markup of one string in the JSON of the service whose `message` has this markup.
    pub(super) fn of_field(self, place: FieldPlace<'_>) -> Self {
        match (self, place.parent, place.object_type, place.name) {
            (Self::Slack, _, "mrkdwn" | "markdown", "text")
            | (Self::Slack, "attachments", _, "text" | "pretext" | "fallback" | "title" | "footer" | "author_name")
            | (Self::Slack, "fields", _, "title" | "value")
            | (Self::Mattermost, "attachments", _, "text" | "pretext" | "title")
            | (Self::Mattermost, "fields", _, "value")
            | (Self::Teams, _, "TextBlock", "text")
            | (Self::Teams, "facts", _, "name" | "title" | "value") => self,
            (Self::GoogleChat, "textparagraph" | "decoratedtext", _, "text")
            | (Self::GoogleChat, "keyvalue", _, "content")
            | (Self::GoogleChat, "sections", _, "header") => Self::Html,
            _ => Self::Plain,
        }
    }

    /// Joins the segments, and escapes the values among them.
    pub(super) fn join(self, segments: &[Segment<'_>]) -> String {
        let (mut output, mut place, mut url) = (String::new(), Place::Text, UrlPart::Outside);
        let mut in_query = self == Self::Form;
        for Segment { text, role } in segments {
            if *role == Role::Markup {
                place = place.after(text, self);
                in_query |= text.contains('?');
                for character in text.chars() {
                    url = url.of_next(&output, character);
                    output.push(character);
                }
                continue;
            }
            for (index, character) in text.char_indices() {
                let rest = text.get(index..).unwrap_or_default();
                // Only the template can end the URL of a Slack link.
                let in_slack_url = self == Self::Slack && place == Place::LinkTarget && url != UrlPart::Outside;
                if !in_slack_url {
                    url = url.of_next(&output, character);
                }
                let in_bare_url = url == UrlPart::Path && place != Place::LinkTarget;
                match self {
                    Self::Plain => output.push(character),
                    Self::Slack if in_slack_url => push_slack_url(&mut output, character, rest),
                    // A zero-width space would break the URL, and Mattermost finds mentions even there.
                    Self::Slack | Self::Mattermost | Self::Telegram | Self::TelegramPlain
                        if in_bare_url && starts_mention(&output, character) =>
                    {
                        push_encoded(&mut output, character);
                    }
                    // A backslash would become a part of the URL.
                    Self::Mattermost | Self::Teams if in_bare_url && matches!(character, '_' | '~') => {
                        output.push(character);
                    }
                    Self::Html | Self::Slack => push_html(&mut output, character, rest, self),
                    Self::Url | Self::Form => push_url(&mut output, character, rest, in_query, *role),
                    Self::Mattermost | Self::Teams => push_markdown(&mut output, character, rest, place, self),
                    Self::Telegram => push_telegram(&mut output, character, rest, place),
                    Self::TelegramPlain => push_unmentioned(&mut output, character),
                    // Google Chat has no escape sequence in a message's text.
                    Self::GoogleChat if character == '<' && !rest.starts_with("< ") => output.push_str("< "),
                    Self::GoogleChat => output.push(character),
                }
            }
        }
        output
    }
}

impl Place {
    /// Returns the place that follows the template's own `text`.
    fn after(mut self, mut text: &str, markup: Markup) -> Self {
        let is_telegram = markup == Markup::Telegram;
        while let Some(character) = text.chars().next() {
            let mut length = character.len_utf8();
            if character == '`' {
                length = text.len() - text.trim_start_matches('`').len();
            }
            self = match (self, character) {
                (_, '<') if markup == Markup::Slack => Self::LinkTarget,
                (_, '|' | '>' | ' ' | '\n') if markup == Markup::Slack => Self::Text,
                _ if markup == Markup::Slack => self,
                (Self::LinkLabel, '\\') if !is_telegram && text.starts_with("\\]") => {
                    length += 1;
                    self
                }
                (Self::Text, '\\') if text.get(1..).is_some_and(|rest| rest.starts_with(['`', '[', '*', '_'])) => {
                    length += 1;
                    self
                }
                // Teams has no code, and shows backticks as they are.
                (Self::Text, '`') if markup != Markup::Teams => Self::Code(length),
                (Self::Code(opened), '`') if length >= opened => Self::Text,
                (Self::Text, '*' | '_') if is_telegram => Self::Emphasis(character),
                (Self::Emphasis(opened), _) if opened == character => Self::Text,
                (Self::Text, '[') => Self::LinkLabel,
                (Self::LinkLabel, ']') if text.starts_with("](") => Self::LinkTarget,
                (Self::LinkLabel, ']') | (Self::LinkTarget, ')') => Self::Text,
                _ => self,
            };
            text = text.get(length..).unwrap_or_default();
        }
        self
    }
}

/// Returns whether `character` starts a mention after `output`. The `@` of a mail address or a digest starts none.
fn starts_mention(output: &str, character: char) -> bool {
    character == '@' && !output.ends_with(|last: char| last.is_ascii_alphanumeric())
}

/// Appends a character, and ends the mention that it would start.
fn push_unmentioned(output: &mut String, character: char) {
    let is_mention = starts_mention(output, character);
    output.push(character);
    output.extend(is_mention.then_some(ZERO_WIDTH_SPACE));
}

fn starts_with_reference(rest: &str) -> bool {
    REFERENCES.iter().any(|reference| rest.starts_with(reference))
}

/// Appends a character of HTML text, or of Slack's text, which has three of HTML's references.
fn push_html(output: &mut String, character: char, rest: &str, markup: Markup) {
    match character {
        '<' => output.push_str("&lt;"),
        '>' => output.push_str("&gt;"),
        '&' if !starts_with_reference(rest) => output.push_str("&amp;"),
        // In a block, Slack also reads a bare `@channel` as a mention.
        _ if markup == Markup::Slack => push_unmentioned(output, character),
        '"' => output.push_str("&#34;"),
        '\'' => output.push_str("&#39;"),
        _ => output.push(character),
    }
}

/// Appends a character of the URL in Slack's `<URL|label>`.
fn push_slack_url(output: &mut String, character: char, rest: &str) {
    match character {
        '@' => output.push(character),
        _ if character == '|' || character.is_whitespace() => push_encoded(output, character),
        _ => push_html(output, character, rest, Markup::Slack),
    }
}

/// Appends a character of a URL's path or query, or of a form. A path keeps slashes and percent-encoded bytes, because
/// templates print repository names and the paths of other URLs.
fn push_url(output: &mut String, character: char, rest: &str, in_query: bool, role: Role) {
    let is_kept = match character {
        '/' | ':' | '@' | ',' => true,
        '&' | '=' => !in_query,
        '+' => role == Role::QueryEncodedValue,
        '%' if in_query && role != Role::QueryEncodedValue => false,
        '%' => rest.get(1..3).is_some_and(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit())),
        _ => false,
    };
    if is_kept { output.push(character) } else { push_encoded(output, character) }
}

fn push_encoded(output: &mut String, character: char) {
    output.push_str(&percent::encode(character.encode_utf8(&mut [0; 4])));
}

/// Appends a character of a link's target, which can be a whole URL.
fn push_link_target(output: &mut String, character: char) {
    if character.is_whitespace() || character.is_control() || "()<>[]\\\"".contains(character) {
        push_encoded(output, character);
    } else {
        output.push(character);
    }
}

/// Appends a character of code, which has no escape sequences. A backtick or an empty line would end it.
fn push_code(output: &mut String, character: char, backticks: usize) {
    match character {
        '`' => output.push('\''),
        '\n' | '\r' if backticks < 3 => output.push(' '),
        _ => push_unmentioned(output, character),
    }
}

fn push_markdown(output: &mut String, character: char, rest: &str, place: Place, markup: Markup) {
    match place {
        Place::Code(backticks) => return push_code(output, character, backticks),
        Place::LinkTarget => return push_link_target(output, character),
        Place::Text | Place::Emphasis(_) | Place::LinkLabel => {}
    }
    let next = rest.get(character.len_utf8()..).unwrap_or_default();
    let is_special = match character {
        '\\' | '`' | '*' | '[' | ']' => true,
        // An underscore inside a word is no markup, and a backslash would break a bare URL.
        '_' => !output.ends_with(char::is_alphanumeric) || !next.starts_with(char::is_alphanumeric),
        '&' if starts_with_reference(rest) => false,
        '&' => next.trim_start_matches(|it: char| it.is_ascii_alphanumeric() || it == '#').starts_with(';'),
        // Some clients of Teams show the backslash, and Teams has no markup with these characters.
        _ if markup == Markup::Teams => false,
        '<' | '~' | '|' => true,
        '#' | '>' => output.trim_end_matches(' ').chars().next_back().is_none_or(|last| matches!(last, '\n' | '\r')),
        _ => false,
    };
    output.extend(is_special.then_some('\\'));
    // A mention in Teams needs a separate list of entities.
    if markup == Markup::Teams { output.push(character) } else { push_unmentioned(output, character) }
}

/// Appends a character of Telegram's Markdown, which allows a backslash only outside of bold text, links and code.
fn push_telegram(output: &mut String, character: char, rest: &str, place: Place) {
    match (place, character) {
        (Place::Code(backticks), _) => push_code(output, character, backticks),
        (Place::LinkTarget, _) => push_link_target(output, character),
        (Place::LinkLabel, '[') => output.push('('),
        (Place::LinkLabel, ']') => output.push(')'),
        (Place::Emphasis(opened), _) if opened == character => output.extend([opened, '\\', opened, opened]),
        (Place::Text, '_' | '*' | '`' | '[') => output.extend(['\\', character]),
        // The backslash would escape the template's next character.
        (Place::Text, '\\') if rest.len() == 1 => output.extend([character, ZERO_WIDTH_SPACE]),
        (Place::Text | Place::Emphasis(_) | Place::LinkLabel, _) => push_unmentioned(output, character),
    }
}
