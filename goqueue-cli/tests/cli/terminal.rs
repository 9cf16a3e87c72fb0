//! The command on a terminal: the live view, confirmations and progress.

use std::{
    fs::File,
    io::{Read, Write},
    num::NonZero,
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use nix::pty::{Winsize, openpty};
use tokio::time::{Instant, sleep};

use super::{
    gate::Gate,
    jobs::{counts, enqueue_numbers, fail_once, many_die, three_die},
    places::{Kind, Place, on_backends},
    program::{PATIENCE, closed, goqueue, run},
};

const ROWS: u16 = 24;
const COLUMNS: u16 = 80;

/// A program that runs on a terminal.
struct Terminal {
    child: Child,
    keys: File,
    /// Ends when all output has arrived.
    reader: std::thread::JoinHandle<()>,
    /// The output so far.
    written: Arc<Mutex<Vec<u8>>>,
}

impl Terminal {
    fn start(command: &Command) -> Self {
        let size = Winsize {
            ws_row: ROWS,
            ws_col: COLUMNS,
            ws_xpixel: 0,
            ws_ypixel: 0,
        };
        let pty = openpty(&size, None).unwrap();
        // Unlike the originals, copies are not inherited by the programs of other tests.
        let (master, slave) = (
            pty.master.try_clone().unwrap(),
            pty.slave.try_clone().unwrap(),
        );
        drop(pty);
        // With `setsid` the program sees this terminal, not the one that the tests run on.
        let mut on_terminal = Command::new("setsid");
        on_terminal
            .args(["--ctty", "--wait"])
            .arg(command.get_program())
            .args(command.get_args());
        on_terminal
            .env("TERM", "xterm-256color")
            .current_dir(env!("CARGO_TARGET_TMPDIR"));
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => on_terminal.env(name, value),
                None => on_terminal.env_remove(name),
            };
        }
        let child = on_terminal
            .stdin(slave.try_clone().unwrap())
            .stdout(slave.try_clone().unwrap())
            .stderr(Stdio::from(slave))
            .spawn()
            .unwrap();
        drop(on_terminal);
        let written: Arc<Mutex<Vec<u8>>> = Arc::default();
        let (into, mut from) = (
            Arc::clone(&written),
            File::from(master.try_clone().unwrap()),
        );
        let reader = std::thread::spawn(move || {
            let mut some = [0; 4096];
            // The read fails once the program has closed the terminal.
            while let Ok(count @ 1..) = from.read(&mut some) {
                let mut into = into.lock().unwrap_or_else(PoisonError::into_inner);
                into.extend_from_slice(&some[..count]);
            }
        });
        Self {
            child,
            keys: File::from(master),
            reader,
            written,
        }
    }

    fn written(&self) -> Vec<u8> {
        self.written
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn screen(&self) -> vt100::Parser {
        let mut screen = vt100::Parser::new(side(ROWS), side(COLUMNS), 0);
        screen.process(&self.written());
        screen
    }

    /// Waits until the screen shows the text, and returns its content.
    async fn shows(&self, text: &str) -> String {
        self.shows_all(&[text]).await
    }

    async fn shows_all(&self, texts: &[&str]) -> String {
        let patience = Instant::now() + PATIENCE;
        loop {
            let contents = self.screen().screen().contents();
            if texts.iter().all(|text| contents.contains(text)) {
                return contents;
            }
            assert!(
                Instant::now() < patience,
                "{texts:?} are not on the screen:\n{contents}"
            );
            sleep(Duration::from_millis(100)).await;
        }
    }

    fn press(&mut self, keys: &str) {
        self.keys.write_all(keys.as_bytes()).unwrap();
    }

    async fn code(&mut self) -> Option<i32> {
        let patience = Instant::now() + PATIENCE;
        loop {
            if let Some(status) = self.child.try_wait().unwrap()
                && self.reader.is_finished()
            {
                return status.code();
            }
            assert!(Instant::now() < patience, "it does not end");
            sleep(Duration::from_millis(10)).await;
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn side(length: u16) -> NonZero<u16> {
    NonZero::new(length).unwrap()
}

fn has_colour(written: &[u8]) -> bool {
    let text = String::from_utf8_lossy(written);
    ["\x1b[1m", "\x1b[2m", "\x1b[31m", "\x1b[38"]
        .iter()
        .any(|code| text.contains(code))
}

const WATCH: [&str; 4] = ["stats", "--watch", "--interval", "150ms"];

on_backends!(the_live_view_follows_the_queues_and_leaves_the_screen_as_it_was: all);
async fn the_live_view_follows_the_queues_and_leaves_the_screen_as_it_was(kind: Kind) {
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    three_die(&queue).await;
    let mut terminal = Terminal::start(&place.command(&WATCH));
    let shown = terminal
        .shows_all(&["QUEUE", "mail", "all", "q quits"])
        .await;
    assert!(terminal.screen().screen().alternate_screen());
    assert!(terminal.screen().screen().hide_cursor());
    assert!(
        shown
            .lines()
            .all(|line| line.trim_end().chars().count() <= 80),
        "{shown}"
    );
    assert!(!shown.contains("root@"), "{shown}");
    let row = |shown: &str| {
        // The screen may be in the middle of an update.
        let line = shown
            .lines()
            .find(|line| line.starts_with("mail "))
            .unwrap_or_default();
        let cell = |at| {
            line.split_whitespace()
                .nth(at)
                .unwrap_or_default()
                .to_owned()
        };
        (cell(1), cell(4))
    };
    assert_eq!(row(&shown), ("0".into(), "3".into()), "{shown}");

    enqueue_numbers(&queue, 7).await;
    let patience = Instant::now() + PATIENCE;
    while row(&terminal.screen().screen().contents()).0 != "7" {
        assert!(
            Instant::now() < patience,
            "{}",
            terminal.screen().screen().contents()
        );
        sleep(Duration::from_millis(100)).await;
    }

    terminal.press("q");
    assert_eq!(terminal.code().await, Some(0));
    assert!(!terminal.screen().screen().alternate_screen());
    assert!(!terminal.screen().screen().hide_cursor());
    assert!(has_colour(&terminal.written()));
    // The queue grew by seven, so its rate was positive.
    assert!(terminal.written().contains(&b'+'));
    place.leave().await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn no_colour_is_asked_for_in_words_and_control_c_ends_it() {
    let place = Place::new(Kind::Redis).await;
    three_die(&place.queue().await).await;
    let mut terminal = Terminal::start(place.command(&WATCH).env("NO_COLOR", "1"));
    terminal.shows("mail").await;
    terminal.press("\u{3}");
    assert_eq!(terminal.code().await, Some(0));
    assert!(!has_colour(&terminal.written()));
    assert!(!terminal.screen().screen().alternate_screen());

    // Tables as well.
    let mut plain = Terminal::start(place.command(&["queues"]).env("NO_COLOR", "1"));
    plain.shows("DEAD").await;
    assert_eq!(plain.code().await, Some(0));
    assert!(!has_colour(&plain.written()));
    let mut coloured = Terminal::start(&place.command(&["queues"]));
    coloured.shows("DEAD").await;
    assert_eq!(coloured.code().await, Some(0));
    assert!(has_colour(&coloured.written()));
    place.leave().await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn into_a_pipe_go_plain_lines() {
    let place = Place::new(Kind::Redis).await;
    three_die(&place.queue().await).await;
    let args = [
        "stats",
        "mail",
        "--watch",
        "--count",
        "2",
        "--interval",
        "100ms",
    ];
    let text = place.run(&args).out();
    assert_eq!(text.lines().count(), 2, "{text}");
    for line in text.lines() {
        assert!(line.contains("  mail  ready 0 ("), "{line}");
        assert!(
            line.contains("  dead 3 (") && line.ends_with("  oldest -"),
            "{line}"
        );
    }
    assert!(!text.contains('\u{1b}') && !text.contains('\r'));
    place.leave().await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn long_errors_are_cut_on_a_terminal_and_whole_in_a_pipe() {
    let place = Place::new(Kind::Redis).await;
    three_die(&place.queue().await).await;
    let mut terminal = Terminal::start(&place.command(&["dead", "list", "mail"]));
    let shown = terminal.shows("showing 3 of 3 dead letters").await;
    assert_eq!(terminal.code().await, Some(0));
    let rows = shown
        .lines()
        .filter(|line| line.contains("mail.welcome"))
        .count();
    assert_eq!(rows, 2, "{shown}");
    let piped = place.run(&["dead", "list", "mail"]).out();
    assert!(
        piped.contains("the post office is closed: connection refused\n"),
        "{piped}"
    );
    place.leave().await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_job_that_is_tried_again_says_why_on_80_columns() {
    let place = Place::new(Kind::Redis).await;
    fail_once(&place.queue().await).await;
    let peek = ["peek", "mail", "--state", "scheduled"];
    let mut terminal = Terminal::start(&place.command(&peek));
    let why = "  failed: the post office is closed until the strike is over: connection refused";
    let shown = terminal.shows("connection refused").await;
    assert_eq!(terminal.code().await, Some(0));
    assert!(shown.replace('\n', "").contains(why), "{shown}");
    assert!(place.run(&peek).out().ends_with(&format!("\n{why}\n")));
    place.leave().await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_question_is_asked_and_only_yes_is_yes() {
    let place = Place::new(Kind::Redis).await;
    three_die(&place.queue().await).await;
    let purge = place.command(&["dead", "purge", "mail"]);
    for (answer, code, left) in [("\n", 1, 3), ("no\n", 1, 3), ("y\n", 0, 0)] {
        let mut terminal = Terminal::start(&purge);
        terminal
            .shows("this permanently deletes 3 dead letters from queue `mail`. Continue? [y/N]")
            .await;
        terminal.press(answer);
        assert_eq!(terminal.code().await, Some(code), "{answer:?}");
        let said = if code == 0 {
            "deleted 3 dead letters"
        } else {
            "nothing was changed"
        };
        terminal.shows(said).await;
        let stats = place.run(&["stats", "mail", "--json"]).json();
        assert_eq!(stats["queues"][0]["dead"], left);
    }
    place.leave().await;
}

#[tokio::test]
async fn cancelling_a_workflow_or_a_batch_asks_first() {
    let place = Place::new(Kind::Sqlite).await;
    let queue = place.queue().await;
    let mut flow = queue.workflow("order");
    flow.add("a", queue.enqueue_raw("a", "1"));
    let batch = queue
        .batch("order")
        .enqueue_all([queue.enqueue_raw("a", "1")]);
    for (kind, id) in [
        ("workflow", flow.enqueue().await.unwrap().id()),
        ("batch", batch.await.unwrap().id()),
    ] {
        let id = id.to_string();
        let mut terminal = Terminal::start(&place.command(&[kind, "cancel", &id]));
        terminal
            .shows(&format!("this cancels {kind} `order` with 1 pending job."))
            .await;
        terminal.press("n\n");
        assert_eq!(terminal.code().await, Some(1));
        let terminal = Terminal::start(&place.command(&[kind, "cancel", &id, "--yes"]));
        terminal.shows(&format!("cancelled {kind}")).await;
    }
    place.leave().await;
}

on_backends!(progress_is_shown_on_a_terminal_and_nowhere_else: redis, mysql, sqs);
async fn progress_is_shown_on_a_terminal_and_nowhere_else(kind: Kind) {
    /// Longer than an operation that shows no progress.
    const LONG: Duration = Duration::from_millis(1_200);
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    // Two steps.
    let count = if kind.is_sqs() { 20 } else { 210 };
    many_die(&queue, count).await;
    let mut commands = vec![(
        &["dead", "retry", "mail", "--all"][..],
        "retrying",
        "retried",
    )];
    // The other backends purge a small queue with one request.
    if kind.is_sqs() {
        commands.push((&["purge", "mail", "--yes"], "removing", "removed"));
    }
    for (args, doing, done) in commands {
        let before = counts(&queue).await;
        let (mut gate, command) = Gate::before(&place, args).await;
        let mut terminal = Terminal::start(&command);
        gate.hold_after_change(&queue, before).await;
        if kind.is_sqs() {
            terminal.shows(doing).await;
        } else {
            sleep(LONG).await;
        }
        gate.open();
        assert_eq!(terminal.code().await, Some(0));
        let written = String::from_utf8_lossy(&terminal.written()).into_owned();
        let drawn: Vec<&str> = written.split("\r\u{1b}[K").collect();
        assert!(drawn.len() > 2, "{written}");
        // The search before the change has a line too, if it is slow.
        let is_search = |line: &&&str| line.is_empty() || line.starts_with("searching: ");
        let lines = Vec::from_iter(drawn[1..drawn.len() - 1].iter().skip_while(is_search));
        assert!(!lines.is_empty(), "{written}");
        for line in lines {
            assert!(
                line.starts_with(doing) && line.ends_with(&format!(" of {count}")),
                "{line}"
            );
        }
        let contents = terminal.screen().screen().contents();
        assert!(contents.starts_with(done), "{contents}");
    }
    many_die(&queue, count).await;
    let before = counts(&queue).await;
    let (mut gate, mut command) = Gate::before(&place, &["dead", "purge", "mail", "--yes"]).await;
    let piped = tokio::task::spawn_blocking(move || run(&mut command));
    gate.hold_after_change(&queue, before).await;
    sleep(LONG).await;
    gate.open();
    let piped = piped.await.unwrap();
    assert_eq!((piped.code, piped.stderr.as_str()), (Some(0), ""));
    place.leave().await;
}

#[tokio::test]
async fn a_view_without_its_backend_ends_before_it_takes_the_screen() {
    let url = closed("redis://CLOSED");
    let args = ["stats", "--watch", "--driver", &url];
    let mut terminal = Terminal::start(goqueue().args(args));
    terminal.shows("failed to connect").await;
    assert_eq!(terminal.code().await, Some(1));
    assert!(!String::from_utf8_lossy(&terminal.written()).contains("\x1b[?1049h"));
    let piped = run(goqueue().args(args));
    assert_eq!(piped.code, Some(1), "{piped:?}");
}

#[tokio::test]
async fn a_retry_asks_about_the_jobs_that_went_on_after_their_failure() {
    let place = Place::new(Kind::Sqlite).await;
    let saga = crate::waits::sagas_die(&place).await;
    let dead = || place.run(&["stats", "default", "--json"]).json()["queues"][0]["dead"].take();
    for (which, answer, code, left) in [
        ("--all", "\n", 0, 1),
        (&*saga, "\n", 1, 1),
        (&*saga, "y\n", 0, 0),
    ] {
        let mut terminal = Terminal::start(&place.command(&["dead", "retry", "default", which]));
        let question = "this retries 1 dead letter nevertheless. Continue? [y/N]";
        terminal
            .shows_all(&["`release`", "--from-step", question])
            .await;
        terminal.press(answer);
        assert_eq!(terminal.code().await, Some(code), "{which} {answer:?}");
        assert_eq!(dead(), left, "{which} {answer:?}");
    }
    place.leave().await;
}
