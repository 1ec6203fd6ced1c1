//! Tests of the insertion of values into YAML text.

use super::{PathPart, keyed_scalars, set};

fn edit(text: &str, path: &str, value: &str) -> Option<String> {
    let part = |name: &str| name.parse().map_or_else(|_| PathPart::key(name), PathPart::Index);
    set(text, &Vec::from_iter(path.split('.').map(part)), value)
}

#[test]
fn a_key_is_added_in_the_style_of_its_file() {
    for (before, after) in [
        ("", "image:\n  tag: v2\n"),
        ("# none yet", "# none yet\nimage:\n  tag: v2\n"),
        ("a: 1\n\n# end\n", "a: 1\nimage:\n  tag: v2\n\n# end\n"),
        ("a:\n- 1\n- 2", "a:\n- 1\n- 2\nimage:\n  tag: v2\n"),
        ("a: |\n  text\n\n  # more\n", "a: |\n  text\n\n  # more\nimage:\n  tag: v2\n"),
        ("image:\n    name: é\n# b\nb: 1\n", "image:\n    name: é\n    tag: v2\n# b\nb: 1\n"),
        ("\u{feff}a: 1\r\n", "\u{feff}a: 1\r\nimage:\r\n  tag: v2\r\n"),
        ("image: {} # later\nb: 1\n", "image: # later\n  tag: v2\nb: 1\n"),
        ("image:\nb: 1\n", "image:\n  tag: v2\nb: 1\n"),
        ("image:\n  tag: \"\" # default\n", "image:\n  tag: v2 # default\n"),
        ("image:\n  tag: 'v1'\n", "image:\n  tag: 'v2'\n"),
        ("image: {name: web}\n", "image: {tag: v2, name: web}\n"),
        ("{\"a\": 1}", "{\"image\": {\"tag\": \"v2\"}, \"a\": 1}"),
        ("{}\n", "{\"image\": {\"tag\": \"v2\"}}\n"),
    ] {
        assert_eq!(edit(before, "image.tag", "v2").as_deref(), Some(after), "{before:?}");
    }
    assert_eq!(edit("a: 1\n", "tag", "1.10").unwrap(), "a: 1\ntag: \"1.10\"\n");
}

#[test]
fn an_item_is_appended_in_the_style_of_its_list() {
    for (before, index, after) in [
        ("resources:\n- a\n", 0, "resources:\n- a\nimages:\n- name: web\n  newTag: v2\n"),
        ("resources:\n  - a\n", 0, "resources:\n  - a\nimages:\n  - name: web\n    newTag: v2\n"),
        ("images: []\n", 0, "images:\n  - name: web\n    newTag: v2\n"),
        (
            "images:\n- name: db\n  newTag: v1\nb: 1\n",
            1,
            "images:\n- name: db\n  newTag: v1\n- name: web\n  newTag: v2\nb: 1\n",
        ),
        ("images: [{name: db}]\n", 1, "images: [{name: db}, {newTag: v2, name: web}]\n"),
    ] {
        let named = edit(before, &format!("images.{index}.name"), "web").expect(before);
        assert_eq!(edit(&named, &format!("images.{index}.newTag"), "v2").as_deref(), Some(after), "{before:?}");
    }
}

#[test]
fn an_edit_that_would_change_another_value_is_refused() {
    for text in ["image: &shared\n  name: web\njob: *shared\n", "image: web\n", "a: 1\n---\nb: 2\n", "a: [\n"] {
        assert_eq!(edit(text, "image.tag", "v2"), None, "{text:?}");
    }
}

#[test]
fn scalars_in_lists_have_no_keys() {
    let text = "\u{feff}é: {tag: v1}\nlist: [v2]\n";
    let found = Vec::from_iter(keyed_scalars(text).into_iter().map(|it| (it.keys.join("."), it.text, it.offset)));
    assert_eq!(found, [("é.tag".to_owned(), "v1".to_owned(), text.find("v1").unwrap())]);
}
