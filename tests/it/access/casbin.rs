//! Compares the hub's RBAC decisions with casbin's, using Argo CD's model and built-in roles, on random policies and
//! requests.

use std::{fs::File, path::Path, process::Command, sync::Arc};

use anyhow::{Result, ensure};
use serde_json::{Map, Value, json};
use windlass_decide::access::{Identity, Need, Policy, Rights};
use windlass_test_support::Random;
use windlass_tests::{Workdir, built, scenario};

const POLICIES: usize = 150;
const QUESTIONS: usize = 100;
const USERS: &str = "ann bob proj:a:ci proj:b:ci";
const GROUPS: &str = "ops devs all";
const ROLES: &str = "role:x role:y role:z proj:a:ci proj:b:dev";
/// The resource, action and object patterns from which glob rules are drawn.
const GLOBS: [&str; 3] = [
    "applications applications application* * logs clusters projects repositories",
    "get get sync * * delete delete/* action/* action/apps/* \"{get,sync}\" upd?te",
    "* */* a/* b/* a a* a/web */web a/*/web ?/w* [ab]/db [!a]/* https://* */https://* \"{a,c}/*\" **",
];
const EXPRESSIONS: [&str; 3] = [
    "applications ^applications$ .* logs|clusters projects",
    "get ^get$ .* sync|delete ^action/",
    ".* .*/.* ^a/ web$ ^[ab]/db$ a https",
];
const APPLICATIONS: &str = "a/web a/db b/web b/db c/web a/team/web ab/web";
/// The resources, actions and objects from which access requests are drawn.
const REQUESTS: [[&str; 3]; 7] = [
    ["applications", "get create update delete sync override", APPLICATIONS],
    [
        "applications",
        "get sync action/apps/Deployment/restart delete//Pod/n/p update/apps/Deployment/n/d",
        APPLICATIONS,
    ],
    ["applicationsets", "get create update delete", APPLICATIONS],
    ["logs", "get", APPLICATIONS],
    ["clusters repositories", "get create update delete", "https://x/y a/https://x/y b/https://x/y"],
    ["projects", "get create update delete", "a b c ab"],
    ["accounts", "get update", "a ann"],
];

struct CaseGenerator(Random);

impl CaseGenerator {
    fn word(&mut self, words: &str) -> String {
        words.split(' ').nth(self.0.below(words.split(' ').count())).unwrap().to_owned()
    }

    fn rule(&mut self, subject: &str, patterns: [&str; 3]) -> String {
        format!(
            "p, {subject}, {}, {}",
            patterns.map(|words| self.word(words)).join(", "),
            self.word("allow allow deny")
        )
    }

    /// Returns a random test case as JSON for the casbin binary, and the same policy parsed by Windlass.
    fn case(&mut self) -> (Value, Policy) {
        let is_regex = self.0.below(4) == 0;
        let (patterns, roles) = if is_regex {
            (EXPRESSIONS, ROLES.to_owned())
        } else {
            (GLOBS, format!("{ROLES} role:admin role:readonly"))
        };
        let everybody = format!("{USERS} {GROUPS} {roles}");
        let mut lines = Vec::new();
        for _ in 0..=self.0.below(30) {
            let subject = self.word(&everybody);
            lines.push(if self.0.below(3) == 0 {
                format!("g, {subject}, {}", self.word(&roles))
            } else {
                self.rule(&subject, patterns)
            });
        }
        let (mut projects, mut texts) = (Vec::new(), Map::new());
        for project in ["a", "b"] {
            let mut text = String::new();
            let roles = ["ci", "dev"].map(|role| {
                let (subject, group) = (format!("proj:{project}:{role}"), self.word(&format!("{GROUPS} ann")));
                let policies: Vec<String> = (0..self.0.below(4)).map(|_| self.rule(&subject, patterns)).collect();
                text += &format!(
                    "p, {subject}, projects, get, {project}, allow\ng, {group}, {subject}\n{}\n",
                    policies.join("\n")
                );
                json!({"name": role, "groups": [group], "policies": policies})
            });
            projects.push(json!({"metadata": {"name": project}, "spec": {"roles": roles}}));
            texts.insert(project.to_owned(), text.into());
        }
        let (lines, default) = (lines.join("\n"), if self.0.below(4) == 0 { self.word(&roles) } else { String::new() });
        let data = json!({"policy.csv": lines, "policy.default": default, "policy.matchMode": if is_regex { "regex" } else { "glob" }});
        let questions: Vec<Value> = (0..QUESTIONS).map(|_| self.question()).collect();
        let case =
            json!({"policy": lines, "default": default, "regex": is_regex, "projects": texts, "questions": questions});
        (case, Policy::new(&json!({"data": data}), projects))
    }

    fn question(&mut self) -> Value {
        let subject = self.word(USERS);
        let groups: Vec<&str> =
            GROUPS.split(' ').filter(|_| !subject.starts_with("proj:") && self.0.below(2) == 0).collect();
        let [resource, action, object] = REQUESTS[self.0.below(REQUESTS.len())].map(|words| self.word(words));
        json!({"subject": subject, "groups": groups, "resource": resource, "action": action, "object": object})
    }
}

#[test]
fn rbac_decisions_match_argo_cd() -> Result<()> {
    scenario(async { compare_with(&built("casbin", "casbin")?) })
}

fn compare_with(casbin: &Path) -> Result<()> {
    let seed = std::env::var("WINDLASS_SEED").ok().and_then(|text| text.parse().ok()).unwrap_or_default();
    let mut generator = CaseGenerator(Random::new(seed));
    let (cases, policies): (Vec<_>, Vec<_>) = (0..POLICIES).map(|_| generator.case()).unzip();
    let dir = Workdir::new("casbin")?;
    let input = File::open(dir.write("cases.json", json!(cases).to_string())?)?;
    let output = Command::new(casbin).stdin(input).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let verdicts: Vec<Vec<bool>> = serde_json::from_slice(&output.stdout)?;
    for ((case, policy), verdicts) in cases.iter().zip(policies.into_iter().map(Arc::new)).zip(&verdicts) {
        for (question, verdict) in case["questions"].as_array().unwrap().iter().zip(verdicts) {
            let text = |field: &str| question[field].as_str().unwrap();
            let who = Identity::named(text("subject"), serde_json::from_value(question["groups"].clone())?);
            let ours = Rights::new(Arc::clone(&policy), &who).allow(&Need::parse(
                text("resource"),
                text("action"),
                text("object"),
            )?);
            ensure!(
                ours == *verdict,
                "casbin returns {verdict} for {question}:\n{} {} {}",
                case["policy"],
                case["default"],
                case["projects"]
            );
        }
    }
    let (allowed, all) = (verdicts.iter().flatten().filter(|verdict| **verdict).count(), POLICIES * QUESTIONS);
    ensure!(
        (all / 10..all * 9 / 10).contains(&allowed),
        "{allowed} of {all} requests are allowed, which is too one-sided for a useful comparison"
    );
    Ok(())
}
