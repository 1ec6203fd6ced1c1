//! Problems of the operator key file, as the status and the watch of the web UI report them.

use std::fs;

use serde_json::json;
use windlass_hub_state::trust::write_private;

use super::{fixture::*, watches::Lines};
use crate::kubernetes::multiplex::PATH;

#[tokio::test(flavor = "multi_thread")]
async fn every_unusable_key_file_is_reported_until_it_is_repaired() {
    let hub = Hub::start().await;
    let file = &hub.operator_key_file;
    let key = fs::read(file).unwrap();
    let problems = async || hub.get("/hub/status").await.body["status"]["problems"].take();
    let faults: [(&dyn Fn(), &str); 4] = [
        (&|| fs::remove_file(file).unwrap(), "is missing"),
        (&|| fs::write(file, "\n").unwrap(), "is empty"),
        (&|| fs::write(file, "hunter2").unwrap(), "is malformed: line 1"),
        (&|| fs::write(file, [0xff]).unwrap(), "cannot be read"),
    ];
    for (damage, words) in faults {
        assert_eq!(problems().await, json!([]));
        damage();
        let found = problems().await;
        let message = found[0]["message"].as_str().unwrap();
        assert!(message.contains(words) && !message.contains("hunter2"), "{message}");
        assert_eq!(hub.get("/apis/windlass.io/v1alpha1/hubkeys").await.body["status"]["held"], json!([]));
        assert_eq!(hub.get("/readyz").await.code, 200, "a restart would lose the key");
        write_private(file, &key).unwrap();
    }

    let mut events = Lines::open_as(&hub, "guest", &format!("{PATH}?hubProblems=true")).await;
    assert_eq!(events.next().await.unwrap()["object"]["problems"][0]["reason"], "OperatorKeyFile");
    assert_eq!(problems().await, json!([]));
    assert_eq!(events.next().await.unwrap(), json!({"watch": 0, "type": "HUB", "object": {"problems": []}}));
}
