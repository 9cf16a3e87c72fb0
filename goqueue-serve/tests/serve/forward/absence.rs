//! Endpoints that are down or rest.

use std::time::Duration;

use goqueue_conformance::{server::free_port, wrap::Op};
use goqueue_core::{
    Config, JobOutcome, Worker, backlog::Reason, driver::QueueStats, state::EndpointState,
};
use goqueue_serve::{Endpoint, Forward, Probes, forward};
use tokio::net::TcpListener;

use super::{PUBLIC_URL, RETRIED, Rig, until};
use crate::probes::get;

impl Rig {
    pub(super) async fn stats(&self, queue: &str) -> QueueStats {
        let inspect = self.queue.inspect().unwrap();
        inspect
            .stats(&goqueue_core::QueueName::new(queue).unwrap())
            .await
            .unwrap()
    }

    /// Waits until the next run that was not only put back.
    pub(super) async fn real_run(&mut self) -> (JobOutcome, String) {
        loop {
            let run = self.run().await;
            if run.0 != JobOutcome::Released {
                return run;
            }
        }
    }
}

#[tokio::test]
async fn the_jobs_of_an_endpoint_that_is_down_wait_with_their_attempts_and_say_so() {
    let (mut rig, port) = (Rig::new().await, free_port());
    let worker = rig.start(Endpoint::new(format!("http://127.0.0.1:{port}/")));
    let probes = Probes::new(&rig.queue).worker(worker.clone());
    let mut ids = Vec::new();
    for _ in 0..100 {
        ids.push(rig.enqueue(1).await);
    }
    until(async || {
        let reasons = rig.queue.why_waiting("default", ids[99]).await.unwrap();
        let is_down = |reason: &Reason| {
            matches!(reason, Reason::EndpointDown { endpoint, error, .. } if endpoint == "ocr.*" && error.contains("refused"))
        };
        reasons.unwrap().iter().any(is_down) && rig.stats("default").await.ready == 100
    })
    .await;
    let claims = rig.faults.calls(Op::Claim);
    let not_ready = (503, "not ready\nendpoint `ocr.*` is down\n".to_owned());
    assert_eq!(get(&probes, "/ready").await, not_ready);
    assert_eq!(get(&probes, "/ready?exclude=endpoints").await.0, 200);
    assert_eq!(get(&probes, "/live").await.0, 200);
    let gauge = r#"goqueue_endpoint_state{endpoint="ocr.*",state="down"} 1"#;
    assert!(get(&probes, "/metrics").await.1.contains(gauge));
    assert_eq!(rig.faults.calls(Op::Claim), claims);

    rig.listener = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
    for _ in 0..100 {
        let call = rig.call().await;
        assert_eq!(call.json()["attempt"], 1);
        call.reply("200 OK", "").await;
        assert_eq!(rig.real_run().await.0, JobOutcome::Succeeded);
    }
    assert_eq!(get(&probes, "/ready").await, (200, "ready\n".into()));
}

#[tokio::test]
async fn another_endpoint_of_the_same_queue_goes_on() {
    let mut rig = Rig::new().await;
    let down = Endpoint::new(format!("http://127.0.0.1:{}/", free_port()));
    let worker = Worker::builder(&rig.queue).only_registered();
    rig.start_with(
        worker
            .forward("ocr.*", down)
            .forward("mail", rig.endpoint()),
    );
    for _ in 0..500 {
        rig.enqueue(1).await;
    }
    rig.queue.enqueue_raw("mail", "1").await.unwrap();
    rig.call().await.reply("200 OK", "").await;
    assert_eq!(rig.real_run().await.0, JobOutcome::Succeeded);
    assert_eq!(rig.stats("default").await.dead, 0);
}

#[tokio::test]
async fn a_table_of_the_jobs_own_queue_goes_first() {
    let (shop, crm) = (Rig::new().await, Rig::new().await);
    let toml = format!(
        "[forward.shop]\njobs = '*'\nqueues = ['shop']\nurl = '{0}'
         [forward.crm]\njobs = 'mail.*'\nqueues = ['crm', 'other']\nurl = '{1}'
         [forward.rest]\njobs = '*'\nqueues = ['rest']\nurl = '{1}'",
        shop.url(),
        crm.url()
    );
    let queue = shop.queue.with_config(Config::from_toml(&toml).unwrap());
    shop.start_with(forward::worker(&queue, PUBLIC_URL).unwrap().unwrap());
    for (name, endpoint) in [("shop", &shop), ("crm", &crm), ("rest", &crm)] {
        queue
            .enqueue_raw("mail.welcome", "1")
            .queue(name)
            .await
            .unwrap();
        assert_eq!(endpoint.call().await.json()["queue"], name);
    }
}

#[tokio::test]
async fn an_endpoint_gets_no_job_during_its_rest() {
    let mut rig = Rig::new().await;
    let worker = rig.start(rig.endpoint());
    rig.enqueue(1).await;
    rig.call().await.reply("503 X\r\nretry-after: 60", "").await;
    assert_eq!(
        rig.run().await.0,
        JobOutcome::Snoozed(Duration::from_secs(60))
    );
    let id = rig.enqueue(1).await;
    until(async || {
        let reasons = rig.queue.why_waiting("default", id).await.unwrap().unwrap();
        matches!(reasons[..], [Reason::EndpointResting { .. }])
    })
    .await;
    assert_eq!(
        get(&Probes::new(&rig.queue).worker(worker.clone()), "/ready")
            .await
            .0,
        200
    );

    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(50)).await;
    assert!(matches!(
        worker.endpoints()[0].state,
        EndpointState::Resting { .. }
    ));
    assert_eq!(rig.stats("default").await.running, 0);
    tokio::time::sleep(Duration::from_secs(9)).await;
    tokio::time::resume();
    for _ in 0..2 {
        rig.call().await.reply("200 OK", "").await;
        assert_eq!(rig.real_run().await.0, JobOutcome::Succeeded);
    }
}

#[tokio::test]
async fn the_replies_of_a_proxy_cost_no_attempt_if_all_jobs_get_them() {
    for status in ["502 X", "503 X"] {
        let mut rig = Rig::new().await;
        let worker = rig.start(rig.endpoint());
        let mut calls = Vec::new();
        for _ in 0..8 {
            rig.enqueue(1).await;
            calls.push(rig.call().await);
        }
        for call in calls {
            call.reply(status, "").await;
        }
        let trial = rig.call().await;
        assert!(matches!(
            worker.endpoints()[0].state,
            EndpointState::Down { .. }
        ));
        trial.reply("200 OK", "").await;
        for _ in 0..7 {
            rig.call().await.reply("200 OK", "").await;
        }
        for _ in 0..8 {
            assert_eq!(rig.real_run().await.0, JobOutcome::Succeeded);
        }
        assert_eq!(worker.endpoints()[0].state, EndpointState::Up);
    }
}

#[tokio::test]
async fn a_reply_during_a_graceful_stop_does_not_put_the_blame_on_other_jobs() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint());
    let mut calls = Vec::new();
    for _ in 0..8 {
        rig.enqueue(1).await;
        calls.push(rig.call().await);
    }
    for call in calls {
        call.reply("502 X", "").await;
    }
    rig.enqueue(1).await;
    for _ in 0..9 {
        rig.call().await.reply("200 OK", "").await;
    }
    for _ in 0..9 {
        assert_eq!(rig.real_run().await.0, JobOutcome::Succeeded);
    }
}

#[tokio::test]
async fn a_job_that_stops_its_endpoint_spends_its_attempts_after_three_times() {
    let (mut rig, port) = (Rig::new().await, free_port());
    rig.start(Endpoint::new(format!("http://127.0.0.1:{port}/")));
    rig.enqueue(2).await;
    for _ in 0..4 {
        rig.listener = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
        let call = rig.call().await;
        assert_eq!(call.json()["attempt"], 1);
        rig.listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        drop(call);
        // Only a run that has had no reply has an error.
        while !matches!(rig.run().await, (outcome, _) if outcome == RETRIED || rig.stats("default").await.scheduled == 1)
        {
        }
    }
    rig.listener = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
    assert_eq!(rig.call().await.json()["attempt"], 2);
}

#[tokio::test]
async fn a_busy_connection_is_replaced_after_a_while() {
    use axum::{Router, extract::ConnectInfo};
    use std::net::SocketAddr;

    let mut rig = Rig::new().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    rig.start(Endpoint::new(format!(
        "http://{}/",
        listener.local_addr().unwrap()
    )));
    // Lets a minute pass while the connection is in use, if the job asks for that.
    let port = async |ConnectInfo(peer): ConnectInfo<SocketAddr>, job: String| {
        if job.contains(r#""payload":true"#) {
            tokio::time::pause();
            tokio::time::advance(Duration::from_secs(21)).await;
            tokio::time::resume();
        }
        peer.port().to_string()
    };
    let routes = Router::new().fallback(port);
    tokio::spawn(
        axum::serve(
            listener,
            routes.into_make_service_with_connect_info::<SocketAddr>(),
        )
        .into_future(),
    );
    let mut ports = Vec::new();
    for is_long in ["true", "false"] {
        let job = rig
            .queue
            .enqueue_raw("ocr.page", is_long)
            .tracked(super::HOUR);
        let id = job.await.unwrap().id();
        assert_eq!(rig.run().await.0, JobOutcome::Succeeded);
        ports.push(rig.output(id).await);
    }
    assert_ne!(ports[0], ports[1]);
}
