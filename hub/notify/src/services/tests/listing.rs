//! Tests of the requests that list open incidents.

use super::*;

/// Lists the incidents of the installation `live`. Returns the recipient, key and identity of each, and the failure.
fn list(service: &Service, recorder: &mut Recorder, watched: &[(&str, &str)]) -> (Vec<String>, Option<String>) {
    let watched = watched.iter().map(|(recipient, identity)| (recipient.to_string(), identity.to_string()));
    let mut listing = Listing::new(&["live".to_owned()], None, watched);
    let polled = pin!(list_incidents(service, &mut listing, recorder)).poll(&mut Context::from_waker(Waker::noop()));
    let Poll::Ready(result) = polled else { panic!("the recorder never waits") };
    let found = listing.into_found().into_iter().map(|it| format!("{} {} {}", it.recipient, it.key, it.identity));
    (found.collect(), result.err().map(|failure| failure.to_string()))
}

/// Returns the request that opens the incident `hub-down/7` of an installation for the recipient `a/b`.
fn opening(service: &Service, installation: &str, template: Value) -> Value {
    let incident = Some(Incident { key: "hub-down/7".to_owned(), action: IncidentAction::Open });
    let labels = [("installation".to_owned(), installation.to_owned())].into();
    let mut recorder = Recorder::default();
    recorder.send(service, "a/b", &Message { incident, labels, ..message(service, template, &json!({})) }, None);
    recorder.json(0)
}

#[test]
fn pagerduty_lists_the_alerts_of_every_page_in_its_region() {
    let settings = "{apiURL: 'https://events.eu.pagerduty.com', apiToken: read-only, serviceKeys: {a/b: routing}}";
    let pagerduty = service("pagerdutyv2", settings);
    let details = |name| opening(&pagerduty, name, json!({"message": "down"}))["payload"]["custom_details"].clone();
    let (own, other) = (json!({"details": details("live")}), json!({"details": details("live/a%2Fb")}));
    let mut recorder = Recorder::replying(&[
        (200, json!({"incidents": [{"id": "P1"}], "more": true})),
        (200, json!({"incidents": [{"id": "P2"}, {"id": "P3"}], "more": false})),
        (200, json!({"alerts": [{"alert_key": "first", "body": own}, {"alert_key": "other", "body": other}]})),
        (200, json!({"alerts": [{"alert_key": "second", "body": {"cef_details": own}}, {"alert_key": "plain"}]})),
        (401, json!({"error": {"message": "read-only is revoked"}})),
    ]);
    let (found, failure) = list(&pagerduty, &mut recorder, &[]);
    assert_eq!(found, ["a/b hub-down/7 first", "a/b hub-down/7 second"]);
    assert!(failure.as_ref().unwrap().contains("HTTP 401: *** is revoked"), "{failure:?}");
    let (calls, api) = (recorder.calls(), "GET https://api.eu.pagerduty.com/incidents");
    let open = "date_range=all&statuses%5B%5D=triggered&statuses%5B%5D=acknowledged";
    assert_eq!(calls[1], format!("{api}?{open}&limit=100&offset=1"));
    assert_eq!(calls[2], format!("{api}/P1/alerts?statuses%5B%5D=triggered&limit=100&offset=0"));
    assert_eq!(recorder.header(0, "authorization"), Some("Token token=read-only"));
}

#[test]
fn opsgenie_reads_each_unknown_alert_once_although_a_key_is_refused() {
    let opsgenie = service("opsgenie", "apiKeys: {a/b: key-1, c: key-2, d: key-3}");
    let template =
        json!({"message": "down", "opsgenie": {"description": "d", "details": {"windlass_incident": "own"}}});
    let open = json!({"data": [{"id": "1", "alias": "watched"}, {"id": "2", "alias": "lost"}]});
    let mut recorder = Recorder::replying(&[
        (403, json!({"message": "no read access"})),
        (200, open.clone()),
        (200, json!({"data": [{"id": "3", "alias": "backup-failed"}, {"id": "4", "alias": "another tool"}]})),
        (200, json!({"data": opening(&opsgenie, "live", template)})),
        (200, json!({"data": {}})),
        (200, open.clone()),
        (200, open),
    ]);
    let (found, failure) = list(&opsgenie, &mut recorder, &[("c", "watched")]);
    assert_eq!(found, [" backup-failed backup-failed", "a/b hub-down/7 lost"]);
    assert!(failure.unwrap().contains("no read access"));
    let page = "GET https://api.opsgenie.com/v2/alerts?query=status%3Aopen+AND+details.key%3Awindlass_incident&limit=100&offset=0";
    let all = "GET https://api.opsgenie.com/v2/alerts?query=status%3Aopen&limit=100&offset=0";
    let (second, third) = ("GET https://api.opsgenie.com/v2/alerts/2", "GET https://api.opsgenie.com/v2/alerts/3");
    assert_eq!(recorder.calls(), [page, page, all, second, third, page, all]);
}

#[test]
fn a_response_that_is_no_complete_list_is_never_an_empty_one() {
    let endless = vec![(200, json!({"incidents": [], "data": vec![json!({}); 100], "more": true})); 101];
    for (kind, settings) in [
        ("alertmanager", "targets: [a.test]"),
        ("opsgenie", "apiKeys: {ops: key}"),
        ("pagerdutyv2", "{apiToken: read-only, serviceKeys: {ops: key}}"),
    ] {
        for responses in [vec![(200, Value::Null)], vec![(202, json!({"status": "success"}))], endless.clone()] {
            let mut recorder = Recorder::replying(&responses);
            assert!(list(&service(kind, settings), &mut recorder, &[]).1.is_some(), "{kind} {:?}", responses[0]);
            assert!(recorder.requests.len() <= 100);
        }
    }
}

#[test]
fn every_replica_of_alertmanager_is_read() {
    let alertmanager = service("alertmanager", "{targets: [a.test, b.test], bearerToken: token}");
    let alerts = opening(&alertmanager, "live", json!({"alertmanager": {"labels": {"installation": "eu"}}}));
    let mut recorder = Recorder::replying(&[(503, json!({})), (200, alerts.clone())]);
    let (found, failure) = list(&alertmanager, &mut recorder, &[]);
    assert_eq!((found, failure.is_some()), (vec![format!(" hub-down/7 {}", alerts[0]["labels"])], true));
    assert_eq!(recorder.header(1, "authorization"), Some("Bearer token"));
}

#[test]
fn a_server_cannot_make_a_listing_arbitrarily_large() {
    let alert = |number: usize, key: &str| {
        let labels = json!({"text": format!("{number}{}", "x".repeat(4_000))});
        json!({"labels": labels, "annotations": {"windlass_incident": format!("live///{key}")}})
    };
    let alertmanager = service("alertmanager", "targets: [a.test]");
    let mut recorder = Recorder::replying(&[(200, (0..5_000).map(|number| alert(number, "backup-failed")).collect())]);
    let (found, failure) = list(&alertmanager, &mut recorder, &[]);
    assert!((4_000..4_200).contains(&found.len()) && failure.is_some(), "{} {failure:?}", found.len());

    let mut recorder = Recorder::replying(&[(200, json!({"incidents": [{"id": "x".repeat(100_000)}]}))]);
    list(&service("pagerdutyv2", "{apiToken: read-only, serviceKeys: {ops: key}}"), &mut recorder, &[]);
    assert!(recorder.requests[1].url.len() < 200);
}
