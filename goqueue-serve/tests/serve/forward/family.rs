//! What a request says about the batch and the workflow of its job.

use serde_json::{Value, json};

use super::Rig;

impl Rig {
    /// Replies to the next request, and returns its body.
    async fn answer(&self, status: &str, output: &str) -> Value {
        let call = self.call().await;
        let json = call.json();
        call.reply(status, output).await;
        json
    }
}

#[tokio::test]
async fn a_job_of_a_workflow_gets_the_outputs_of_the_earlier_ones() {
    let rig = Rig::new().await;
    rig.start(rig.endpoint());
    let job = || rig.queue.enqueue_raw("ocr.page", "1");
    let mut flow = rig.queue.workflow("order").tag("order:7").on_end(job());
    let charge = flow.add("charge", job()).id();
    let pack = flow.add("pack", job()).after(charge).id();
    flow.add("ship", job()).after_end(pack);
    let id = flow.enqueue().await.unwrap().id();

    let first = rig
        .answer("201 Created", r#"{"receipt":9007199254740993}"#)
        .await;
    let expected = json!({ "id": id, "name": "order", "job": "charge", "outputs": {}, "omitted_outputs": 0, "status": null });
    assert_eq!(
        [&first["workflow"], &first["batch"], &first["tags"]],
        [&expected, &Value::Null, &json!(["order:7"])]
    );
    rig.answer("422 X", "no box").await;
    let ship = rig.answer("200 OK", "sent").await;
    let mut outputs = json!({ "charge": { "receipt": 9_007_199_254_740_993_u64 }, "pack": null });
    assert_eq!(ship["workflow"]["outputs"], outputs);
    let end = rig.answer("200 OK", "").await["workflow"].take();
    outputs["ship"] = "sent".into();
    assert_eq!(
        [&end["outputs"], &end["job"], &end["status"]["dead"]],
        [&outputs, &Value::Null, &json!(1)]
    );
}

#[tokio::test]
async fn large_outputs_of_distant_jobs_are_left_out() {
    let rig = Rig::new().await;
    rig.start(rig.endpoint());
    let (mut flow, mut last) = (rig.queue.workflow("chain"), None);
    for name in ["a", "b", "c", "d"] {
        let job = flow.add(name, rig.queue.enqueue_raw("ocr.page", "1"));
        last = Some(last.into_iter().fold(job, |job, last| job.after(last)).id());
    }
    flow.enqueue().await.unwrap();
    let output = "x".repeat(40_000);
    for _ in 0..3 {
        rig.answer("200 OK", &output).await;
    }
    let flow = rig.answer("200 OK", "").await["workflow"].take();
    assert_eq!(
        [&flow["outputs"], &flow["omitted_outputs"]],
        [&json!({ "c": output }), &json!(2)]
    );
}

#[tokio::test]
async fn a_member_gets_its_batch_and_a_callback_the_counts() {
    let rig = Rig::new().await;
    rig.start(rig.endpoint());
    let job = || rig.queue.enqueue_raw("ocr.page", "1");
    let batch = rig.queue.batch("import").on_success(job());
    let id = batch.enqueue_all([job()]).await.unwrap().id();
    let member = rig.answer("200 OK", "").await;
    assert_eq!(
        member["batch"],
        json!({ "id": id, "name": "import", "status": null })
    );
    let callback = rig.answer("200 OK", "").await;
    assert_eq!(callback["batch"]["status"]["succeeded"], 1);
}
