//! Each time of a schedule gets a job or is counted as skipped, and other work that is owed is done.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use goqueue_core::{
    Job, JobContext, JobResult, Schedule, WorkerBuilder,
    schedule::{CatchUp, Overlap, Slot},
};
use goqueue_memory::testing::TestQueue;
use jiff::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// The bill of a customer.
#[derive(Serialize, Deserialize)]
struct Bill(usize);

impl Job for Bill {
    const NAME: &'static str = "bill";
}

/// A customer, and the time that the bill was for.
type Billed = (usize, Option<Slot>);

#[derive(Clone)]
struct Shop {
    test: Arc<TestQueue>,
    bills: Arc<Mutex<Vec<Billed>>>,
    is_down: Arc<AtomicBool>,
}

impl Shop {
    /// Opens at noon UTC on 15 December of the next year, and returns that year.
    fn open() -> (Self, i32) {
        let test = TestQueue::new();
        let now = Timestamp::try_from(test.now()).unwrap().to_string();
        let year = now[..4].parse::<i32>().unwrap() + 1;

        let shop = Self {
            test: Arc::new(test),
            bills: Arc::default(),
            is_down: Arc::default(),
        };
        shop.skip_to(utc(year, 12, 15, 12));
        (shop, year)
    }

    fn skip_to(&self, time: SystemTime) {
        self.test
            .advance(time.duration_since(self.test.now()).unwrap());
    }

    fn worker(&self) -> WorkerBuilder {
        let (bills, is_down) = (Arc::clone(&self.bills), Arc::clone(&self.is_down));
        let bill = async move |Bill(customer), cx: JobContext| -> JobResult {
            if is_down.load(SeqCst) {
                return Err(std::io::Error::other("the bank is down").into());
            }
            bills.lock().push((customer, cx.scheduled_for()));
            Ok(())
        };
        self.test.worker().only_registered().handle(bill)
    }

    async fn work(&self, time: Duration) {
        self.test.run_for_with(time, self.worker()).await.unwrap();
    }

    async fn set(&self, schedule: Schedule) {
        self.test
            .queue()
            .set_schedule("bill", schedule, Bill(0))
            .await
            .unwrap();
    }

    /// Returns the times of the bills since the last call.
    fn times(&self) -> Vec<SystemTime> {
        Vec::from_iter(
            self.bills
                .lock()
                .drain(..)
                .map(|(_, slot)| slot.unwrap().time()),
        )
    }

    async fn skipped(&self) -> u64 {
        self.test
            .queue()
            .schedule("bill")
            .await
            .unwrap()
            .unwrap()
            .skipped
    }
}

fn utc(year: i32, month: u32, day: u32, hour: u32) -> SystemTime {
    let time: Timestamp = format!("{year}-{month:02}-{day:02}T{hour:02}:00:00Z")
        .parse()
        .unwrap();
    UNIX_EPOCH + Duration::from_secs(time.as_second().try_into().unwrap())
}

fn monthly() -> Schedule {
    Schedule::cron("0 0 1 * *")
}

#[tokio::test(start_paused = true)]
async fn two_hundred_customers_in_ten_zones_are_billed_once_for_each_month() {
    const ZONES: [&str; 10] = [
        "Pacific/Kiritimati",
        "Pacific/Auckland",
        "Asia/Tokyo",
        "Asia/Kolkata",
        "Europe/Berlin",
        "UTC",
        "America/Sao_Paulo",
        "America/New_York",
        "America/Vancouver",
        "Pacific/Pago_Pago",
    ];
    let (shop, year) = Shop::open();
    let queue = shop.test.queue();
    let mut random = fastrand::Rng::with_seed(130);
    let mut zones = Vec::from_iter((0..200).map(|customer| customer % 10));

    let set = async |customer: usize, zone: usize, years: i32| {
        let schedule = monthly()
            .timezone(ZONES[zone])
            .until(utc(year + years, 6, 1, 0));
        let name = format!("bill:{customer}");
        queue
            .set_schedule(name, schedule, Bill(customer))
            .await
            .unwrap();
    };
    for (customer, zone) in zones.iter().enumerate() {
        set(customer, *zone, 2).await;
    }

    for month in 1..=12 {
        // The midnights are from 14 hours before this to 11 hours after it. Each call of `work` starts
        // new workers, as a deploy does.
        shop.skip_to(utc(year + 1, month, 1, 0) - HOUR * 16);
        for _ in 0..6 {
            shop.is_down.store(random.u8(..5) == 0, SeqCst);
            match random.bool() {
                true => shop.work(HOUR * 5).await,
                false => shop.test.advance(HOUR * 5),
            }

            for _ in 0..20 {
                let customer = random.usize(..200);
                if random.bool() {
                    zones[customer] = random.usize(..10);
                }
                set(customer, zones[customer], random.i32(2..9)).await;
            }
        }
        shop.is_down.store(false, SeqCst);
        shop.work(DAY * 3).await;
    }

    let mut billed = BTreeMap::<_, Vec<_>>::new();
    for (customer, slot) in shop.bills.lock().iter() {
        billed
            .entry(*customer)
            .or_default()
            .push(slot.unwrap().date());
    }
    let months = Vec::from_iter((1..=12).map(|month| (year + 1, month, 1)));
    assert_eq!(billed.len(), 200);
    for (customer, dates) in billed {
        assert_eq!(dates, months, "customer {customer}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_overdue_run_survives_an_edit_and_a_pause() {
    let (shop, year) = Shop::open();
    let queue = shop.test.queue();
    shop.set(monthly()).await;

    shop.skip_to(utc(year + 1, 1, 2, 0));
    shop.set(Schedule::cron("0 0 3 * *").until(shop.test.now()))
        .await;
    shop.work(DAY * 3).await;
    assert_eq!(shop.times(), [utc(year + 1, 1, 1, 0)]);

    shop.set(monthly()).await;
    shop.skip_to(utc(year + 1, 2, 2, 0));
    queue.pause_schedule("bill").await.unwrap();
    shop.work(DAY * 40).await;
    assert!(shop.times().is_empty());

    queue.resume_schedule("bill").await.unwrap();
    shop.work(HOUR).await;
    assert_eq!(
        (shop.times(), shop.skipped().await),
        (vec![utc(year + 1, 2, 1, 0)], 1)
    );
}

#[tokio::test(start_paused = true)]
async fn an_overdue_run_keeps_the_payload_of_its_time() {
    let (shop, year) = Shop::open();
    let queue = shop.test.queue();
    let set = async |price| {
        let all = monthly().catch_up(CatchUp::All(12));
        queue.set_schedule("bill", all, Bill(price)).await.unwrap();
    };

    set(1).await;
    for (month, price) in [(2, 2), (2, 3), (3, 4)] {
        shop.skip_to(utc(year + 1, month, price as u32, 0));
        set(price).await;
    }
    shop.work(DAY * 30).await;

    let prices = Vec::from_iter(shop.bills.lock().iter().map(|(price, _)| *price));
    assert_eq!(prices, [1, 1, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_deploy_that_changes_a_declared_schedule_keeps_its_overdue_run() {
    let (shop, year) = Shop::open();
    for (expression, pause) in [("0 0 1 * *", DAY * 18), ("0 0 1 6 *", DAY)] {
        let worker = shop
            .worker()
            .schedule("bill", Schedule::cron(expression), |_| Bill(0));
        shop.test.run_for_with(MINUTE, worker).await.unwrap();
        shop.test.advance(pause);
    }
    assert_eq!(shop.times(), [utc(year + 1, 1, 1, 0)]);
}

#[tokio::test(start_paused = true)]
async fn a_schedule_that_is_set_late_catches_up_from_its_start() {
    let (shop, year) = Shop::open();
    for due in [utc(year, 12, 15, 12), utc(year + 1, 2, 1, 0)] {
        shop.skip_to(due + MINUTE * 5);
        for _ in 0..2 {
            shop.set(Schedule::every(DAY * 7).starting(due).until(due + DAY * 14))
                .await;
            shop.work(DAY * 10).await;
        }
        assert_eq!(shop.times(), [0, 7, 14].map(|days| due + DAY * days));
    }
    assert_eq!(shop.skipped().await, 0);
}

#[tokio::test(start_paused = true)]
async fn all_missed_times_run_in_their_order_whatever_keys_the_job_has() {
    for overlap in [Overlap::Skip, Overlap::Queue] {
        for key in 0..5 {
            let (shop, year) = Shop::open();
            let job = shop.test.queue().enqueue(Bill(0));
            let job = match key {
                0 => job,
                1 => job.ordering_key("account"),
                2 => job.unique_key("bill").unique_for(DAY * 30),
                3 => job.unique_key("bill").unique_until_started(),
                _ => job.group("tenant"),
            };
            let schedule = monthly().catch_up(CatchUp::All(12)).overlap(overlap);
            shop.test
                .queue()
                .set_schedule("bill", schedule, job)
                .await
                .unwrap();

            shop.skip_to(utc(year + 1, 5, 2, 0));
            shop.work(if key < 2 { Duration::ZERO } else { MINUTE })
                .await;
            let months = Vec::from_iter((1..=5).map(|month| utc(year + 1, month, 1, 0)));
            assert_eq!(shop.times(), months, "{overlap:?}, key {key}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_queued_run_does_not_overtake_the_jobs_of_its_own_ordering_key() {
    let (shop, _) = Shop::open();
    let queue = shop.test.queue();
    queue
        .enqueue(Bill(1))
        .ordering_key("account")
        .delay(HOUR * 3 + MINUTE)
        .await
        .unwrap();
    let hourly = Schedule::every(HOUR).overlap(Overlap::Queue);
    let job = queue.enqueue(Bill(2)).ordering_key("account");
    queue.set_schedule("bill", hourly, job).await.unwrap();

    shop.work(HOUR * 3 + MINUTE * 2).await;
    let customers = Vec::from_iter(shop.bills.lock().iter().map(|(customer, _)| *customer));
    assert_eq!(customers, [1, 2, 2, 2]);
}

#[tokio::test(start_paused = true)]
async fn after_an_outage_of_five_hours_a_sync_runs_at_its_next_time() {
    for catch_up in [CatchUp::Latest, CatchUp::All(3)] {
        let (shop, year) = Shop::open();
        shop.set(Schedule::every(MINUTE * 5).catch_up(catch_up))
            .await;
        shop.is_down.store(true, SeqCst);
        shop.work(HOUR * 5 + MINUTE).await;

        shop.is_down.store(false, SeqCst);
        shop.work(MINUTE * 8).await;
        let (times, skipped) = (shop.times(), shop.skipped().await as usize);
        assert!(times.is_sorted());
        assert_eq!(times.last(), Some(&(utc(year, 12, 15, 17) + MINUTE * 5)));
        assert_eq!(times.len() + shop.test.dead_letters().len() + skipped, 61);
        match catch_up {
            CatchUp::Latest => assert_eq!(times.len(), 2),
            _ => assert_eq!(skipped, 0),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_keeps_its_attempts_for_an_outage_while_later_runs_wait() {
    for is_scheduled in [true, false] {
        let (shop, _) = Shop::open();
        let queue = shop.test.queue();
        let (is_down, banks) = (Arc::clone(&shop.is_down), Arc::new(Mutex::new(Vec::new())));
        let own = Arc::clone(&banks);
        let pay = async move |_: Bill, cx: JobContext| -> JobResult {
            let charge = async || match is_down.load(SeqCst) {
                true => Err(std::io::Error::other("the bank is down")),
                false => Ok(()),
            };
            // The pauses between these attempts add up to 34 minutes.
            let first = cx.step_with("first bank").attempts(11).run(charge).await;
            own.lock().push(first.map_or("fallback", |()| "first"));
            Ok(())
        };

        if is_scheduled {
            shop.set(Schedule::every(MINUTE)).await;
        }
        shop.is_down.store(true, SeqCst);
        for minute in 0..40 {
            if !is_scheduled {
                let change = queue.enqueue(Bill(0)).unique_key("row");
                change.unique_until_started().await.unwrap();
            }
            shop.is_down.store(minute < 25, SeqCst);
            let worker = shop.test.worker().only_registered().handle(pay.clone());
            shop.test.run_for_with(MINUTE, worker).await.unwrap();
        }

        let banks = banks.lock();
        assert!(banks.len() > 3, "the later runs go on: {banks:?}");
        assert!(!banks.contains(&"fallback"), "{is_scheduled}: {banks:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_change_of_zone_a_backfill_repeats_nothing_and_a_new_rule_applies() {
    let (shop, year) = Shop::open();
    let (queue, opened) = (shop.test.queue(), shop.test.now());
    shop.set(monthly().timezone("Asia/Tokyo")).await;
    shop.skip_to(utc(year, 12, 31, 20));
    shop.work(MINUTE).await;
    assert_eq!(shop.times().len(), 1);

    shop.set(monthly().timezone("America/New_York")).await;
    shop.work(DAY * 2).await;
    let backfill = queue.backfill_schedule("bill", opened, shop.test.now());
    assert!(backfill.await.unwrap().runs.is_empty());

    shop.set(monthly().timezone("America/Vancouver")).await;
    shop.set(Schedule::cron("30 * * * *")).await;
    shop.work(HOUR * 2).await;
    assert_eq!(shop.times().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_new_start_does_not_bring_back_paused_times() {
    let (shop, _) = Shop::open();
    let (queue, opened) = (shop.test.queue(), shop.test.now());
    let all = monthly().catch_up(CatchUp::All(12));
    shop.set(all.clone()).await;
    queue.pause_schedule("bill").await.unwrap();
    shop.test.advance(DAY * 90);
    queue.resume_schedule("bill").await.unwrap();

    shop.set(all.starting(opened)).await;
    shop.work(HOUR).await;
    assert_eq!((shop.times().len(), shop.skipped().await), (0, 3));
}

#[tokio::test(start_paused = true)]
async fn the_jobs_of_a_packed_workflow_know_the_time_after_a_retry() {
    let (shop, year) = Shop::open();
    let queue = shop.test.queue();
    let mut flow = queue.workflow("month");
    let first = flow.add("first", Bill(1)).id();
    flow.add("second", Bill(2)).after(first);
    let schedule = monthly().timezone("Asia/Tokyo");
    queue
        .set_schedule("bill", schedule, flow.into_job().unwrap())
        .await
        .unwrap();

    shop.is_down.store(true, SeqCst);
    shop.work(DAY * 17).await;
    shop.is_down.store(false, SeqCst);
    shop.work(DAY * 2).await;

    let shown = |(_, slot): &(_, Option<Slot>)| slot.unwrap().to_string();
    let expected = format!("{}-01-01T00:00:00+09:00", year + 1);
    assert_eq!(
        Vec::from_iter(shop.bills.lock().iter().map(shown)),
        [&*expected; 2]
    );
}

#[tokio::test(start_paused = true)]
async fn a_backfill_runs_the_times_without_a_job_once_and_in_order() {
    let (shop, year) = Shop::open();
    let queue = shop.test.queue();
    let work = async |time| {
        let worker = shop.worker().schedule("bill", monthly(), |_| Bill(0));
        shop.test.run_for_with(time, worker).await.unwrap();
    };
    work(DAY * 20).await;
    shop.skip_to(utc(year + 1, 4, 2, 0));
    work(MINUTE).await;
    assert_eq!(shop.times(), [1, 4].map(|month| utc(year + 1, month, 1, 0)));

    let backfill = || queue.backfill_schedule("bill", utc(year, 11, 1, 0), utc(year + 2, 1, 1, 0));
    let planned = backfill().preview().await.unwrap();
    assert_eq!((planned.runs.len(), planned.done), (4, 2));
    work(MINUTE).await;
    assert!(shop.times().is_empty());

    assert_eq!(backfill().await.unwrap(), planned);
    assert_eq!(backfill().await.unwrap().done, 6);
    work(MINUTE).await;
    assert_eq!(backfill().await.unwrap().done, 6);
    work(MINUTE).await;
    let months = [(0, 11), (0, 12), (1, 2), (1, 3)];
    assert_eq!(
        shop.times(),
        months.map(|(later, month)| utc(year + later, month, 1, 0))
    );
}

#[tokio::test(start_paused = true)]
async fn what_would_run_at_other_times_than_it_seems_is_refused() {
    let (shop, _) = Shop::open();
    let (queue, now) = (shop.test.queue(), shop.test.now());
    for (schedule, advice) in [
        (Schedule::every(HOUR).timezone("Asia/Tokyo"), "whole days"),
        (Schedule::cron("0 9 1-7 * tue"), "+TUE"),
        (Schedule::cron("*/90 * * * *"), "`Schedule::every`"),
    ] {
        let error = queue
            .set_schedule("bill", schedule, Bill(0))
            .await
            .unwrap_err();
        assert!(error.to_string().contains(advice), "{error}");
    }

    shop.set(Schedule::every(HOUR)).await;
    for (name, from, until, advice) in [
        ("bill", now - HOUR * 1001, now, "at most 1000"),
        ("bill", UNIX_EPOCH, now, "at most 1000"),
        ("bill", now, now - HOUR, "end before it begins"),
        ("other", now, now, "`other`"),
    ] {
        let error = queue
            .backfill_schedule(name, from, until)
            .await
            .unwrap_err();
        assert!(error.to_string().contains(advice), "{error}");
    }
    assert_eq!(queue.schedule("bill").await.unwrap().unwrap().owed, 0);
}

#[tokio::test(start_paused = true)]
async fn a_unique_job_can_enqueue_its_successor_once() {
    for (delay, is_single) in [(Duration::ZERO, true), (HOUR, true), (HOUR, false)] {
        let test = TestQueue::new();
        let pages = Arc::new(Mutex::new(Vec::new()));
        let own = Arc::clone(&pages);
        let import = async move |Bill(page), cx: JobContext| -> JobResult {
            if page < 5 {
                let queue = cx.queue_handle();
                let next = queue
                    .enqueue(Bill(page + 1))
                    .unique_key("import")
                    .delay(delay);
                if is_single {
                    let next = next.await?.id();
                    // Between the two runs, the key belongs to the successor.
                    let outside = queue.clone();
                    let other = async move { outside.enqueue(Bill(1)).unique_key("import").await };
                    assert_eq!(tokio::spawn(other).await??.id(), next);
                } else {
                    queue.enqueue_all([next]).await?;
                }
            }
            if page == 2 && cx.attempt() == 1 {
                return Err(std::io::Error::other("after the enqueue").into());
            }
            own.lock().push((page, cx.now()));
            Ok(())
        };

        test.queue()
            .enqueue(Bill(1))
            .unique_key("import")
            .await
            .unwrap();
        let worker = test.worker().only_registered().handle(import);
        test.run_for_with(HOUR * 5, worker).await.unwrap();

        let pages = pages.lock();
        assert_eq!(
            Vec::from_iter(pages.iter().map(|(page, _)| *page)),
            [1, 2, 3, 4, 5]
        );
        assert!(pages[4].1 + MINUTE > pages[0].1 + delay * 4);
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_does_not_wait_for_the_retry_of_the_job_before_it() {
    let (shop, _) = Shop::open();
    let change = async |number| {
        let job = shop.test.queue().enqueue(Bill(number)).unique_key("row");
        job.unique_until_started().await.unwrap();
    };
    shop.is_down.store(true, SeqCst);
    // The third is a duplicate of the second, which waits.
    change(1).await;
    shop.work(HOUR * 10).await;
    change(2).await;
    shop.work(HOUR).await;

    shop.is_down.store(false, SeqCst);
    change(3).await;
    shop.work(Duration::ZERO).await;
    assert_eq!(*shop.bills.lock(), [(1, None), (2, None)]);
}

#[tokio::test(start_paused = true)]
async fn a_signal_reaches_a_job_that_looks_for_it_after_a_month_and_no_later_one() {
    let test = TestQueue::new();
    let seen = Arc::new(Mutex::new(Vec::new()));
    let own = Arc::clone(&seen);
    let trial = async move |Bill(days), cx: JobContext| -> JobResult {
        cx.sleep("trial", DAY * days as u32).await?;
        let first = cx.wait_for::<u8>("cancelled", DAY).await?;
        cx.sleep("month", DAY * 31).await?;
        let second = cx.wait_for::<u8>("cancelled", DAY).await?;
        own.lock().push((first, second));
        Ok(())
    };
    let work = async |days| {
        let worker = test.worker().only_registered().handle(trial.clone());
        test.run_for_with(DAY * days, worker).await.unwrap();
    };

    test.queue().enqueue(Bill(45)).await.unwrap();
    work(3).await;
    assert!(test.queue().signal("cancelled", 1).await.unwrap());
    work(90).await;

    test.queue().enqueue(Bill(0)).await.unwrap();
    work(10).await;
    assert!(test.queue().signal("cancelled", 2).await.unwrap());
    assert!(!test.queue().signal("cancelled", 3).await.unwrap());
    work(30).await;
    assert_eq!(*seen.lock(), [(Some(1), None), (None, Some(2))]);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_starts_afresh_gets_an_old_signal_once() {
    let test = TestQueue::new();
    let seen = Arc::new(Mutex::new(Vec::new()));
    let own = Arc::clone(&seen);
    let period = async move |Bill(number), cx: JobContext| -> JobResult {
        if number > 0 {
            let signal = cx.wait_for::<u8>("cancelled", DAY).await?;
            cx.step("note", async || {
                own.lock().push(signal);
                JobResult::Ok(())
            })
            .await?;
        }
        cx.sleep("period", DAY * 45).await?;
        match number {
            2 => Ok(()),
            _ => cx.restart_with(Bill(number + 1)),
        }
    };

    test.queue().enqueue(Bill(0)).await.unwrap();
    test.queue().signal("cancelled", 1).await.unwrap();
    let worker = test.worker().only_registered().handle(period);
    test.run_for_with(DAY * 150, worker).await.unwrap();
    assert_eq!(*seen.lock(), [Some(1), None]);
}

#[tokio::test(start_paused = true)]
async fn a_row_that_keeps_changing_in_an_outage_leaves_no_dead_letter() {
    let (shop, _) = Shop::open();
    shop.is_down.store(true, SeqCst);
    for _ in 0..100 {
        let job = shop.test.queue().enqueue(Bill(1)).unique_key("row");
        job.unique_until_started().await.unwrap();
        shop.work(MINUTE / 10).await;
    }
    assert!(shop.test.dead_letters().is_empty());
}
