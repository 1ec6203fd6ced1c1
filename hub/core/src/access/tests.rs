//! Reading policies. What they allow is compared with casbin end to end, and what requests need is tried through the API.

use std::sync::Arc;

use proptest::prelude::*;
use serde_json::json;
use windlass_protocol::ids::NamespacedName;

use super::*;

fn policy(lines: &str) -> Arc<Policy> {
    let projects = ["a", "ab"].map(|name| json!({"metadata": {"name": name}, "spec": {}}));
    Arc::new(Policy::new(&json!({"data": {"policy.csv": lines}}), projects))
}

fn may(lines: &str, who: &Identity, question: &str) -> bool {
    let words: Vec<&str> = question.split(' ').collect();
    Rights::new(policy(lines), who).allow(&Need::parse(words[0], words[1], words[2]).unwrap())
}

#[test]
fn a_denial_that_cannot_be_read_is_named_and_widens_nothing() {
    let ann = Identity::account("ann");
    assert!(may("g, ann, role:admin", &ann, "app delete a/x"));
    for bad in [
        "p, ann, applications, delete, a/*, deny # never",
        "p, ann, applications, delete, a/*, Deny",
        "p, ann, applications, delete, a/*",
        "p, ann , applications, delete, a/*, deny",
        "p ann, applications, delete, a/*, deny",
        "ann, applications, delete, a/*, deny",
        "p; ann; applications; delete; a/*; deny",
        "p, \"ann, applications, delete, a/*, deny",
        "p, ann, applications, delete, a/[, deny",
        "p, role:x, applications, get, a/*, allow p, ann, applications, delete, a/*, deny",
        "g, ann, role:careful,",
        "g, ann, role:careful # new",
    ] {
        let lines = format!("g, ann, role:admin\ng, bob, role:admin\n{bad}");
        assert!(policy(&lines).problems()[0].1.starts_with("policy.csv, line 3: "), "{bad}");
        assert!(!may(&lines, &ann, "app delete a/x"), "{bad}");
        assert!(may(&lines, &Identity::account("bob"), "app delete a/x"), "{bad}");
    }
}

#[test]
fn lines_are_read_as_people_save_them() {
    let lines = "\u{feff}# ours\r\n\r\n  p,role:x,\tapplications, list, \"{a,b}/*\", allow \r\ng, \"CN=Ops, O=\"\"X\"\"\", role:x\r\n";
    assert_eq!(policy(lines).problems(), []);
    assert!(may(lines, &Identity::named("ann", vec!["CN=Ops, O=\"X\"".to_owned()]), "app get b/x"));
    assert!(policy("g, ann, role:admn").problems()[0].1.starts_with("role:admn is given"));
    for idle in
        ["application, get, */*", "applications, snyc, */*", "applications, get, shop", "applications, get, 'shop/*'"]
    {
        assert!(policy(&format!("p, ann, {idle}, deny")).problems()[0].1.ends_with("has no effect"), "{idle}");
    }
}

#[test]
fn settings_and_roles_that_do_nothing_are_named() {
    for (key, text, said) in [
        ("policy.default", "role:read-only", "role:read-only is given"),
        ("scopes", "[groups, email", "scopes: write a list"),
        ("policy.csv", "p, role:devs, applications, delete, */*, deny", "role:devs only denies"),
    ] {
        assert!(Policy::new(&json!({"data": {key: text}}), []).problems()[0].1.starts_with(said), "{text}");
    }
}

#[test]
fn nobody_becomes_an_administrator_by_a_name_or_a_star() {
    for (origin, name) in
        [(Origin::Provider, "admin"), (Origin::Provider, "role:admin"), (Origin::Certificate, "role:admin")]
    {
        let who = Identity { origin, groups: vec![name.to_owned()], ..Identity::account(name) };
        assert!(!may("", &who, "app get a/x"), "{name}");
    }
    let (star, ann) = ("p, ann, *, *, *, allow", Identity::account("ann"));
    assert!(
        may(star, &ann, "cluster delete x")
            && !may(star, &ann, "hubs update *")
            && !may(star, &ann, "namespaces get x")
    );
    assert!(may("p, admin, *, *, *, deny", &Identity::account("admin"), "hubs update *"));
}

proptest! {
    #[test]
    fn lists_show_exactly_what_may_be_got(
        rules in prop::collection::vec(("[ab/*?]{1,5}", "allow|allow|deny"), 1..5),
        (project, namespace, name) in ("a|ab|b", "argocd|a|b", "[ab]{1,2}"),
    ) {
        let lines: Vec<String> = rules.iter().map(|(object, effect)| format!("p, ann, applications, get, {object}, {effect}")).collect();
        let rights = Rights::new(policy(&lines.join("\n")), &Identity::account("ann"));
        let name = NamespacedName::new(namespace, name);
        let is_allowed = rights.allow(&Need::new(Resource::Applications, "get", qualified(&project, &name)));
        prop_assert_eq!(rights.show_application(&project, &name), is_allowed);
        prop_assert!(is_allowed || !rights.have(&Permission::Everywhere(Resource::Applications, "get")));
        prop_assert!(!is_allowed || rights.have(&Permission::Somewhere(Resource::Applications, "get", None)));
    }

    #[test]
    fn no_line_without_an_allow_gives_anything(line in "([pg], ?)?(ann|[ ,\"*{\\[\\\\é/]|deny|applications){0,14}") {
        prop_assert!(!may(&line, &Identity::account("ann"), "app get a/x"));
    }
}
