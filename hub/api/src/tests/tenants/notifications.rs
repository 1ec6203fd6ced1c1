//! Tests of who may see which notification deliveries.

use windlass_formats::time::Millis;
use windlass_hub_core::{
    ObjectKey,
    notifications::{
        DeliveryRecord, Destination, MessageHeader, NotificationWrite, QueuedMessage, Subject, ThreadRecord,
    },
};
use windlass_model::resource::Kind;

use super::*;

const DELIVERIES: &str = "/apis/windlass.io/v1alpha1/notificationdeliveries";

fn header(subject: Subject, project: &str, error: &str) -> MessageHeader {
    let (project, trigger, error) = (project.to_owned(), "t".to_owned(), error.to_owned());
    MessageHeader { subject, uid: String::new(), project, trigger, created_at: Millis(0), attempts: 1, error }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_sees_only_the_deliveries_of_its_project_and_never_their_content() {
    let hub = Hub::shared(OWNER).await;
    let of = |tenant: &str, name: &str, error: &str| {
        header(Subject::Object(ObjectKey::new(Kind::Application, tenant, name)), tenant, error)
    };
    let finished = |number, header, messages| {
        let record = DeliveryRecord { header, destination: Destination::default(), messages, finished_at: Millis(0) };
        NotificationWrite::Delivery(number, Some(record))
    };
    let queued = |number, header| {
        let message = QueuedMessage { header, queued_at: Millis(0), content: "the content".into() };
        NotificationWrite::Message(Destination::default(), number, Some(message))
    };
    let warning = ThreadRecord { value: "another label".to_owned(), used_at: Millis(0) };
    let writes = vec![
        NotificationWrite::Thread(Destination::default(), DeliveryRecord::warning_key(4), Some(warning)),
        queued(1, of("shop", "web", "")),
        queued(2, of("bank", "web", "status 403")),
        finished(3, of("shop", "deleted", "status 500"), 1),
        finished(4, of("bank", "web", ""), 1),
        finished(5, of("shop", "web", ""), 30),
        finished(6, header(Subject::Hub(2), "", ""), 1),
    ];
    hub.replica.propose("hub", "", Vec::new(), Command::Notifications { serial: 0, writes }).await.unwrap();
    let numbers = |list: &Value| -> Vec<u64> {
        list["items"].as_array().unwrap().iter().map(|item| item["number"].as_u64().unwrap()).collect()
    };

    let all = hub.get(DELIVERIES).await.body;
    assert_eq!(numbers(&all), [3, 4, 5, 6, 1, 2]);
    assert_eq!(all["items"][1]["error"], "delivered with a warning: another label");
    assert!(!all.to_string().contains("the content"));
    assert_eq!(numbers(&hub.guest("GET", DELIVERIES, &Value::Null).await.body), [3, 1]);
    assert_eq!(numbers(&hub.get(&format!("{DELIVERIES}?status=failed")).await.body), [3, 2]);
    assert_eq!(numbers(&hub.get(&format!("{DELIVERIES}?object=bank&last=1")).await.body), [2]);
    assert_eq!(hub.get(&format!("{DELIVERIES}?status=lost")).await.code, 400);
}
