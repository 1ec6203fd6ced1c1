//! Finds basic syntax errors in a check's PromQL query. Functions and operators are not validated, because they differ
//! between backends.

use std::{iter::Peekable, str::Chars};

/// The start of a Helm, ApplicationSet or Grafana template. Templates are not expanded in a policy.
const TEMPLATE: &str = "{{";

/// Returns a description of an obvious syntax error in `query`, if it has one.
pub(super) fn syntax_error(query: &str) -> Option<String> {
    if query.contains(TEMPLATE) {
        return Some(format!("nobody fills in the template that begins with {TEMPLATE}"));
    }
    let (mut characters, mut open, mut last) = (query.chars().peekable(), Vec::new(), None);
    while let Some(character) = characters.next() {
        match character {
            '#' => {
                // A comment extends to the end of its line.
                while characters.next_if(|next| *next != '\n').is_some() {}
                continue;
            }
            '"' | '\'' | '`' => {
                let ends = ends(&mut characters, character);
                if !ends {
                    return Some(format!("a text that begins with {character} does not end"));
                }
            }
            '(' | '[' | '{' => open.push(character),
            ')' | ']' | '}' => match open.pop() {
                Some(opened) if closing(opened) == character => {}
                Some(opened) => {
                    return Some(format!("{character} stands where {} has to close {opened}", closing(opened)));
                }
                None => return Some(format!("{character} closes nothing")),
            },
            '$' => return Some("nobody fills in the variable that begins with $".to_owned()),
            '&' | '|' if characters.peek() == Some(&character) => {
                return Some(format!("{character}{character} is no operator: write and, or"));
            }
            _ => {}
        }
        last = Some(character).filter(|character| !character.is_whitespace()).or(last);
    }
    match (open.pop(), last) {
        (Some(opened), _) => Some(format!("{opened} is not closed")),
        (None, None) => Some("it has nothing but comments".to_owned()),
        (None, Some(last)) if "+-*/%^=<>!,".contains(last) => Some(format!("nothing comes after {last} at its end")),
        (None, Some(_)) => None,
    }
}

/// Consumes a quoted string and returns whether its closing quote was found.
fn ends(characters: &mut Peekable<Chars<'_>>, quote: char) -> bool {
    while let Some(character) = characters.next() {
        match character {
            _ if character == quote => return true,
            '\\' if quote != '`' => _ = characters.next(),
            '\n' if quote != '`' => return false,
            _ => {}
        }
    }
    false
}

const fn closing(opened: char) -> char {
    match opened {
        '(' => ')',
        '[' => ']',
        _ => '}',
    }
}

#[cfg(test)]
mod tests {
    use super::syntax_error;

    #[test]
    fn valid_queries_are_accepted() {
        for query in [
            "up",
            r#"sum(rate(http_requests_total{code=~"5..",path!="/a)"}[5m])) or vector(0)"#,
            "histogram_quantile(0.99, sum by (le) (rate(latency_bucket[5m] offset 1h))) < 0.5",
            r#"label_replace(up, "host", "$1", "instance", "(.*):\\d+$")"#,
            r#"up{path='it\'s (', other=`\`} # a comment ("#,
            "# errors (\nerrors",
            r#"{"http.requests", job="shop"}"#,
            // VictoriaMetrics
            r#"WITH (f = {job="shop"}) rate(errors{f}) default 0 keep_metric_names"#,
            // Loki
            r#"sum(count_over_time({app="shop"} |= "error" [5m]))"#,
        ] {
            assert_eq!(syntax_error(query), None, "{query}");
        }
    }

    #[test]
    fn syntax_errors_are_described() {
        for (query, expected) in [
            ("sum(rate(errors[5m])", "( is not closed"),
            ("rate(errors[5m)]", ") stands where ] has to close ["),
            ("rate(errors[5m])) ", ") closes nothing"),
            (r#"errors{code="500}"#, "a text that begins with \" does not end"),
            ("errors{code='5\n00'}", "a text that begins with ' does not end"),
            (r#"errors{service="{{args.service}}"}"#, "nobody fills in the template that begins with {{"),
            ("rate(errors[$__rate_interval])", "nobody fills in the variable that begins with $"),
            ("errors > 1 && up", "&& is no operator: write and, or"),
            ("errors / ", "nothing comes after / at its end"),
            ("# errors", "it has nothing but comments"),
        ] {
            assert_eq!(syntax_error(query).as_deref(), Some(expected), "{query}");
        }
    }
}
