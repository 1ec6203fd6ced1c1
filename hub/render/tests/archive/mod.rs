//! Parses a text archive, in which each file starts with a line `-- PATH --`.

use std::collections::BTreeMap;

pub(crate) type Files = BTreeMap<String, String>;

pub(crate) fn parse(text: &str) -> Files {
    let mut files = Files::new();
    let mut current = None;
    for line in text.split_inclusive('\n') {
        let path = line.trim_end().strip_prefix("-- ").and_then(|rest| rest.strip_suffix(" --"));
        match (path, &current) {
            (Some(path), _) => {
                files.insert(path.to_owned(), String::new());
                current = Some(path.to_owned());
            }
            (None, Some(path)) => files.get_mut(path).expect("begun").push_str(line),
            // The text before the first file describes the test case.
            (None, None) => {}
        }
    }
    files
}
