//! Tests of the edits of files, and of the choice of steps and versions.

use windlass_decide::images::{Image, ImageReport, ImageState, StepImage, StepImages};
use windlass_formats::yaml;
use windlass_test_support::Random;

use super::{
    checkout::{find_version, replace_version},
    promote::side_effect,
    selection::{Selection, desired_images},
};

fn edit(path: &str, text: &str, old: &str, new: &str) -> String {
    find_version(text, old).into_iter().rfold(text.to_owned(), |text, at| replace_version(path, &text, at, old, new))
}

#[test]
fn only_whole_versions_outside_comments_are_replaced() {
    let text = "# v1\napiVersion: v1\nimage: v1/web:v1 # tag v1\ntag: v10\nname: v1\ntags: [x-v1]\n";
    assert_eq!(edit("a.yaml", text, "v1", "v2"), text.replace("web:v1", "web:v2"));
    assert_eq!(edit("a.json", r#"{"replicas":7,"tag":7}"#, "7", "x"), r#"{"replicas":7,"tag":"x"}"#);
}

#[test]
fn an_edit_yields_a_string_and_keeps_all_other_bytes() {
    let mut random = Random::new(1);
    let versions = ["1.9", "1.10", "v2", "0123456", "1234e56", "no", "1.2.3-rc.1", "2027-01-02", "v3@sha256:ab"];
    for _ in 0..500 {
        let mut pick = |all: &[&'static str]| *random.pick(all);
        let (old, new, quote) = (pick(&versions), pick(&versions), pick(&["", "'", "\""]));
        let (start, end) = (pick(&["", "\u{feff}", "# é\r\n"]), pick(&["", "\n", "\r\n", "  # ü\r\n"]));
        let file = |version: &str, quote: &str| format!("{start}tag:  {quote}{version}{quote}{end}");
        let edited = edit("values.yaml", &file(old, quote), old, new);
        assert!(edited == file(new, quote) || (quote.is_empty() && edited == file(new, "\"")), "{edited:?}");
        assert_eq!(yaml::value(edited.trim_start_matches('\u{feff}')).unwrap()["tag"], new, "{edited:?}");
    }
}

/// Returns a step with one Application, `shop`.
fn step(name: &str, images: &str) -> StepImages {
    let image = |text| StepImage {
        image: Image::parse(text),
        state: ImageState::Verified,
        clusters: 1,
        desired_by: vec!["shop".to_owned()],
    };
    let policy_step = name.split('-').next().unwrap().to_owned();
    StepImages { name: name.to_owned(), policy_step, images: images.split(' ').map(image).collect() }
}

#[test]
fn the_next_step_includes_all_of_its_groups() {
    let steps = ["staging", "live-eu", "live-us", "live-za", "rest"].map(|name| step(name, "web:1")).to_vec();
    let report = ImageReport { steps, ..ImageReport::default() };
    let targets = |from: &str, to: Option<&str>| {
        let selection =
            Selection { from: from.to_owned(), to: Vec::from_iter(to.map(str::to_owned)), image: Vec::new() };
        selection.steps(&report).ok().map(|(_, all)| Vec::from_iter(all.iter().map(|it| it.name.as_str())).join(" "))
    };
    assert_eq!(targets("staging", None).unwrap(), "live-eu live-us live-za");
    assert_eq!(targets("live-eu", None).unwrap(), "live-us");
    assert_eq!(targets("staging", Some("rest")).unwrap(), "rest");
    assert_eq!([targets("rest", None), targets("qa", None), targets("live", Some("staging"))], [None, None, None]);
}

#[test]
fn several_versions_of_one_repository_are_never_guessed() {
    let chosen = |source: &str, target: &str, image: Option<&str>| {
        let selection = Selection { image: Vec::from_iter(image.map(str::to_owned)), ..Selection::default() };
        let all = selection.promotions(&step("a", source), &desired_images(&[&step("b", target)])).ok()?;
        Some(Vec::from_iter(all.iter().map(|it| format!("{}>{}", it.from, it.to.tag))).join(" "))
    };
    assert_eq!(chosen("db:15 db:17 test:1", "db:15 db:16 own:1", None).unwrap(), "db:16>17");
    assert_eq!(chosen("db:17 db:18", "db:16", None), None);
    assert_eq!(chosen("db:17", "db:15 db:16", None), None);
    assert_eq!(chosen("db:17 db:18 web:2", "db:16 web:1", Some("db:18")).unwrap(), "db:16>18");
    assert_eq!(chosen("web:2", "web:1", Some("wbe")), None);
}

#[test]
fn a_value_that_sets_two_images_is_a_side_effect() {
    let images = |text| desired_images(&[&step("b", text)]);
    let before = images("web:1 worker:1");
    let promotions = Selection::default().promotions(&step("a", "web:2 worker:1"), &before).unwrap();
    assert_eq!(side_effect(&promotions, &before, &images("web:2 worker:1")), None);
    assert!(side_effect(&promotions, &before, &images("web:2 worker:2")).is_some());
}

#[test]
fn a_hotfix_and_another_major_version_are_replaced_only_by_name() {
    for (source, target, image, expected) in [
        ("web:1.0.0", "web:1.0.1", None, ""),
        ("web:1.0.0", "web:1.0.1", Some("web:1.0.0"), "1.0.1>1.0.0"),
        ("web:1.0.0-a1", "web:1.0.0-f2", None, "1.0.0-f2>1.0.0-a1"),
        ("web:2.0.0", "web:1.9.0", None, "1.9.0>2.0.0"),
        ("db:16.2", "db:12.9 db:16.2", None, ""),
        ("db:16-alpine", "db:12-alpine db:16-alpine", None, ""),
        ("web:1.27-alpine", "web:1.25-perl web:1.27-alpine", None, ""),
        ("web:120", "web:121", None, ""),
        ("web:121", "web:120 web:121", None, "120>121"),
        ("web:0123456", "web:9876543", None, "9876543>0123456"),
        ("web:1.4.0-rc.1", "web:1.4.0", None, ""),
        ("web:1.4.0", "web:1.4.0-hotfix.1", None, ""),
        ("web:1.4.0", "web:1.4.0-rc.1", None, "1.4.0-rc.1>1.4.0"),
        ("web:1.5.0", "web:1.4.0-hotfix.1", None, "1.4.0-hotfix.1>1.5.0"),
        ("db:13.5 db:16.3", "db:13.4 db:16.2", None, "13.4>13.5 16.2>16.3"),
    ] {
        let selection = Selection { image: Vec::from_iter(image.map(str::to_owned)), ..Selection::default() };
        let images = desired_images(&[&step("b", target)]);
        let mut all = selection.promotions(&step("a", source), &images).unwrap();
        all.retain(|it| selection.doubt(it, &images).is_none());
        assert_eq!(Vec::from_iter(all.iter().map(|it| format!("{}>{}", it.from.tag, it.to.tag))).join(" "), expected);
    }
}
