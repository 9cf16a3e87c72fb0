//! The payloads of jobs.

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use goqueue_core::{
    BoxError, BulkHandler, Error, JobOptions, JobStatus, Jobs, bulk,
    codec::{DecodeError, PayloadCodec},
    dead_letter::DeadReason,
    driver::Selection,
    mover::Mover,
};
use serde_json::value::to_raw_value;

use super::*;

/// Pushes a job after a change of its envelope.
async fn push_changed(queue: &Queue, job: Text, change: impl FnOnce(&mut Envelope)) -> JobId {
    let mut job = queue.enqueue(job).tracked(DAY).into_new_job().unwrap();
    let mut envelope = Envelope::decode(&job.body).unwrap();
    change(&mut envelope);
    job.body = envelope.encode();
    queue.driver().push(vec![job]).await.unwrap();
    envelope.id
}

fn labels_and_data(job: &Envelope) -> (String, Vec<u8>) {
    let stored: String = serde_json::from_str(job.payload.get()).unwrap();
    let (labels, data) = stored.split_once(':').unwrap();
    (labels.into(), BASE64.decode(data).unwrap())
}

#[tokio::test(start_paused = true)]
async fn plain_jobs_and_jobs_under_two_keys_drain_together() {
    let app = App::succeeding();
    let id = app.with(old()).enqueue(text("old")).await.unwrap().id();
    app.with(new()).enqueue_all([text("new")]).await.unwrap();
    app.with(new().read_only())
        .enqueue(text("off"))
        .await
        .unwrap();
    // It only looks like an encoded one.
    let look_alike: String = serde_json::from_str(app.stored(id).await.0.payload.get()).unwrap();
    app.with(new().read_only())
        .enqueue(text(&look_alike))
        .await
        .unwrap();

    let usage = app.with(old()).key_usage(DAY).await.unwrap();
    let uses = Vec::from_iter(usage.labels.values().map(|uses| (uses.jobs, uses.is_known)));
    assert_eq!(
        (uses, usage.plain, usage.is_complete),
        (vec![(1, true), (1, false)], 2, true)
    );
    assert!(
        !app.plain
            .key_usage(Duration::ZERO)
            .await
            .unwrap()
            .is_complete
    );
    assert_eq!(
        app.drain(&app.with(new())).await,
        [&look_alike, "new", "off", "old"]
    );
}

/// The data was encrypted by libsodium. This form must stay readable.
#[test]
fn the_stored_form_is_that_of_the_guide() {
    let stored = r#"{"v":1,"id":"0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e","name":"text","queue":"default",
        "payload":"key.2026-12.2f447283:EI2nMAAD1nDNGlxZ8GR5HV6MGdWWAAECAwQFBgcICQoLDA0ODxAREhMUFRYX",
        "enqueued_at":1,"requires":["codec"]}"#;
    let (app, job) = (
        App::succeeding(),
        Envelope::decode(stored.as_bytes()).unwrap(),
    );
    assert_eq!(app.with(new()).payload_of(&job).unwrap().get(), r#""ann""#);
    let missing = app.with(old()).payload_of(&job).unwrap_err();
    assert_eq!(missing, DecodeError::Missing(labels_and_data(&job).0));
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_the_key_leaves_the_job_alone() {
    let app = App::succeeding();
    let enqueued = app.with(new()).enqueue(text(SECRET)).max_attempts(1).await;
    let id = enqueued.unwrap().id();
    let same_name = Keys::new("2026-12", [13; 32]);
    for worker in [app.plain.clone(), app.with(old()), app.with(same_name)] {
        assert_eq!(app.drain(&worker).await, [""; 0]);
        let (job, attempts) = app.stored(id).await;
        assert_eq!((job.requires, attempts), (vec!["codec".to_owned()], 0));
        tokio::time::sleep(40 * DAY).await;
    }
    assert_eq!(app.drain(&app.with(new())).await, [SECRET]);
}

#[tokio::test(start_paused = true)]
async fn any_flipped_bit_or_another_name_makes_a_dead_letter() {
    let app = App::succeeding();
    let (queue, mut ids) = (app.with(new()), Vec::new());
    // The text, the tag and the nonce.
    for bit in 0..(3 + 16 + 24) * 8 {
        let flip = |job: &mut Envelope| {
            let (labels, mut data) = labels_and_data(job);
            data[bit / 8] ^= 1 << (bit % 8);
            job.payload = to_raw_value(&format!("{labels}:{}", BASE64.encode(data))).unwrap();
        };
        ids.push(push_changed(&queue, text("a"), flip).await);
    }
    let other = queue.enqueue_raw("other", r#""a""#).into_new_job().unwrap();
    let other = Envelope::decode(&other.body).unwrap();
    let label = labels_and_data(&other).0;
    let malformed = [
        format!("{label}:"),
        format!("{label}:%"),
        ":".into(),
        String::new(),
    ];
    let payloads = malformed.iter().map(|text| to_raw_value(text).unwrap());
    for payload in payloads.chain([other.payload, to_raw_value(&[1]).unwrap()]) {
        ids.push(push_changed(&queue, text("a"), |job| job.payload = payload).await);
    }

    assert_eq!(app.drain(&queue).await, [""; 0]);
    let letters = app.dead_letters().await;
    assert_eq!(letters.len(), ids.len());
    assert!(
        letters
            .iter()
            .all(|one| (one.reason, one.attempts) == (DeadReason::Undecodable, 1))
    );
    let JobStatus::Dead { error, .. } = queue.job("default", ids[0]).status().await.unwrap() else {
        panic!("the job is not dead");
    };
    assert!(error.starts_with(&format!(
        "failed to decode payload: `{label}`: authentication failed"
    )));
}

#[tokio::test(start_paused = true)]
async fn retries_requeues_and_moves_keep_the_bytes_and_need_no_key() {
    let source = App::new(|_, _| async { Err("no".into()) });
    let (queue, name) = (source.with(new()), QueueName::new("default").unwrap());
    let id = queue
        .enqueue(text(SECRET))
        .max_attempts(2)
        .await
        .unwrap()
        .id();
    let before = source.stored(id).await.0.encode();
    assert_eq!(
        [source.drain(&queue).await, source.drain(&queue).await],
        [[SECRET]; 2]
    );
    let requeue = source
        .plain
        .inspect()
        .unwrap()
        .requeue_dead(&name, Selection::Ids(vec![id]));
    assert_eq!(requeue.await.unwrap(), 1);

    let target = App::succeeding();
    let report = Mover::new(&source.plain, &target.plain)
        .run()
        .await
        .unwrap();
    assert_eq!((report.jobs, report.left), (1, vec![]));
    assert_eq!(target.stored(id).await.0.encode(), before);
    assert_eq!(target.drain(&target.with(new())).await, [SECRET]);
}

#[tokio::test(start_paused = true)]
async fn compression_comes_first_in_any_order_and_leaves_small_values() {
    let (app, long) = (App::succeeding(), SECRET.repeat(200_000));
    let zlib = Compression::new;
    let cases = [
        (app.plain.with_codec(zlib()), &*long, "zlib"),
        (
            app.with(old()).with_codec(zlib()).with_codec(new()),
            &long,
            "zlib,key.2026-12.",
        ),
        (
            app.plain.with_codec(zlib()).with_codec(new()),
            &long,
            "zlib,key.2026-12.",
        ),
        (app.with(new()).with_codec(zlib()), SECRET, "key.2026-12."),
        (
            app.with(new()).with_codec(zlib().min_size(0)),
            SECRET,
            "key.2026-12.",
        ),
    ];
    for (queue, payload, expected) in cases {
        let id = queue.enqueue(text(payload)).await.unwrap().id();
        let (labels, data) = labels_and_data(&app.stored(id).await.0);
        assert_eq!(
            labels.rsplit_once('.').map_or(&*labels, |(start, _)| start),
            expected.trim_end_matches('.')
        );
        assert!(data.len() < 10_000);
        assert!(app.drain(&app.with(new())).await == [payload]);
    }

    app.plain.stop_requiring_encryption().await.unwrap();
    let small = app
        .plain
        .with_codec(zlib())
        .enqueue(text(SECRET))
        .await
        .unwrap();
    assert!(!app.stored(small.id()).await.0.is_encoded());
}

#[tokio::test(start_paused = true)]
async fn a_payload_inflates_only_up_to_the_limit() {
    let app = App::succeeding();
    let queue = app.plain.with_codec(Compression::new());
    let jobs = [4_998, 4_999].map(|length| text(&"x".repeat(length)));
    queue.enqueue_all(jobs).await.unwrap();
    let limited = app.plain.with_codec(Compression::new().max_size(5_000));
    assert_eq!(app.drain(&limited).await.len(), 1);
    let error = "failed to decode payload: `zlib`: expected at most 5000 bytes once inflated";
    assert_eq!(app.dead_letters().await[0].error, error);
    let large = limited.enqueue(text(&"x".repeat(4_999))).await.unwrap();
    assert!(!app.stored(large.id()).await.0.is_encoded());
}

#[tokio::test(start_paused = true)]
async fn the_error_for_a_payload_of_another_type_has_no_value() {
    let app = App::succeeding();
    for queue in [app.plain.clone(), app.with(new())] {
        queue.enqueue_raw("text", "4711").await.unwrap();
    }
    app.drain(&app.with(new())).await;
    let errors = app.errors(&app.with(new())).await;
    let error = "failed to deserialize payload as `text`: invalid type: integer, expected a string at line 1 column 4";
    assert_eq!(errors, [error; 2]);
}

/// Fails to encode if it has no label, and panics when it decodes.
struct Broken(Option<&'static str>);

impl PayloadCodec for Broken {
    fn encode(&self, _: &str, _: &mut Vec<u8>) -> Result<Option<&str>, BoxError> {
        Ok(Some(self.0.ok_or("no key yet")?))
    }

    fn knows(&self, label: &str) -> bool {
        self.0 == Some(label)
    }

    fn decode(&self, _: &str, _: &str, _: &mut Vec<u8>) -> Result<(), BoxError> {
        std::panic::resume_unwind(Box::new(()))
    }
}

#[tokio::test(start_paused = true)]
async fn a_codec_that_fails_stores_nothing_and_stops_no_worker() {
    let app = App::succeeding();
    for (queue, why) in [
        (app.plain.with_codec(Broken(None)), "no key yet"),
        (
            app.plain.with_codec(Broken(Some("a:b"))),
            "expected a label",
        ),
        (app.with(new().also("a b", [1; 32])), "expected a key name"),
    ] {
        let error = queue.enqueue(text("a")).await.unwrap_err();
        assert!(
            matches!(error, Error::Codec { .. }) && error.to_string().contains(why),
            "{error}"
        );
        assert!(matches!(
            queue.signal("key", 1).await,
            Err(Error::Codec { .. })
        ));
    }
    let queue = app.plain.with_codec(Broken(Some("broken")));
    queue.enqueue(text("a")).await.unwrap();
    assert_eq!(app.drain(&queue).await, [""; 0]);
    let errors = Vec::from_iter(app.dead_letters().await.into_iter().map(|one| one.error));
    assert_eq!(
        errors,
        ["failed to decode payload: `broken`: the codec panicked"]
    );
}

/// A bulk job whose payload is its number of attempts.
#[derive(Serialize, Deserialize)]
struct Row(u32);

impl Job for Row {
    const NAME: &'static str = "row";

    fn options(&self) -> JobOptions {
        let mut options = JobOptions::default();
        options.max_attempts = Some(self.0);
        options
    }
}

impl Handler for Row {
    async fn handle(self, cx: JobContext) -> JobResult {
        bulk::handle::<Self>(cx, 2, DAY).await
    }
}

impl BulkHandler for Row {
    async fn handle_all(jobs: Jobs<Self>) -> JobResult {
        let seen = jobs
            .iter()
            .enumerate()
            .map(|(at, row)| (row.0, jobs.context(at).max_attempts()));
        jobs.state::<Runs>()?
            .lock()
            .push(format!("{:?}", Vec::from_iter(seen)));
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn bulk_handlers_and_the_options_of_a_type_get_the_plain_payload() {
    let app = App::succeeding();
    app.with(old()).enqueue_raw("row", "7").await.unwrap();
    app.with(new()).enqueue_raw("row", "8").await.unwrap();
    let worker = Worker::builder(&app.with(new()))
        .only_registered()
        .register::<Row>();
    worker
        .state(Arc::clone(&app.runs))
        .build()
        .unwrap()
        .drain()
        .await
        .unwrap();
    assert_eq!(*app.runs.lock(), ["[(7, 7), (8, 8)]"]);
}
