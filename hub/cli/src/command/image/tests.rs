//! Tests of the edits of files, and of the choice of steps and versions.

use windlass_decide::rollouts::images::{Image, ImageReport, ImageState, StepImage, StepImages};
use windlass_formats::yaml;
use windlass_test_support::Random;

use super::{
    checkout::{find_version, replace_version},
    edits::side_effects,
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
        desired_by: vec!["shop".to_owned()],
        ..StepImage::new(Image::parse(text), ImageState::Verified)
    };
    let policy_step = name.split('-').next().unwrap().to_owned();
    StepImages {
        name: name.to_owned(),
        policy_step,
        images: images.split(' ').map(image).collect(),
        histories: Vec::new(),
    }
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
fn a_value_that_sets_two_images_is_a_side_effect() {
    let images = |text| desired_images(&[&step("b", text)]);
    let before = images("web:1 worker:1");
    let report = ImageReport { steps: vec![step("a", "web:2 worker:1"), step("b", "web:1")], ..ImageReport::default() };
    let selection = Selection { from: "a".to_owned(), ..Selection::default() };
    let promotions = selection.choose(&report, &before, false).unwrap().promotions;
    assert!(side_effects(&promotions, &before, &images("web:2 worker:1")).is_empty());
    assert_eq!(side_effects(&promotions, &before, &images("web:2 worker:2"))["shop"], "worker");
}

#[test]
fn only_a_named_image_fails_the_command() {
    let mut report = ImageReport { steps: vec![step("a", "web:2"), step("b", "web:1")], ..ImageReport::default() };
    report.steps[0].images[0].state = ImageState::Failed;
    for (image, force, is_ok) in [(None, false, true), (Some("web"), false, false), (Some("web"), true, true)] {
        let selection =
            Selection { from: "a".to_owned(), to: Vec::new(), image: Vec::from_iter(image.map(str::to_owned)) };
        let choice = selection.choose(&report, &desired_images(&[&report.steps[1]]), force).unwrap();
        assert_eq!((selection.require_named(&choice).is_ok(), choice.promotions.len()), (is_ok, usize::from(force)));
    }
}
