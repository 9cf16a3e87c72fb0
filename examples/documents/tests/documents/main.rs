//! Runs the service and its Python handler as programs, and uses them over HTTP.

#![expect(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    path::Path,
    process::{self, Child, Command, Stdio},
    time::Duration,
};

use goqueue::sqlite::rusqlite::Connection;
use serde_json::Value;

const SOURCE: &str = env!("CARGO_MANIFEST_DIR");
const PAGES: usize = 12;
/// The most pages that were being counted at one time.
const MOST_AT_ONCE: &str = "
    WITH runs AS (
        SELECT json_extract(details, '$.started_at') AS started_at, ended_at
        FROM goqueue_finished WHERE name = 'page.count')
    SELECT max((
        SELECT count(*) FROM runs AS other
        WHERE other.started_at <= run.started_at AND run.started_at < other.ended_at))
    FROM runs AS run";

const PASSWORD: &str = "the-password-of-this-test";

/// A program that has printed its address. Dropping it kills it.
struct Program {
    child: Child,
    address: String,
}

impl Program {
    fn start(command: &mut Command, folder: &Path) -> Self {
        let command = command.current_dir(folder).stdout(Stdio::piped());
        let (child, address) = (command.spawn().unwrap(), String::new());
        let mut program = Self { child, address };
        let mut lines = BufReader::new(program.child.stdout.as_mut().unwrap()).lines();
        let line = lines.next().expect("it has ended").unwrap();
        program.address = line.split('/').nth(2).unwrap().into();
        program
    }

    /// Sends a request that has to succeed, and returns the body of the reply.
    fn open(&self, request: &str, body: &str) -> BufReader<TcpStream> {
        let (host, length) = (&self.address, body.len());
        let mut stream = TcpStream::connect(host).unwrap();
        let patience = Some(Duration::from_secs(60));
        stream.set_read_timeout(patience).unwrap();
        let head = format!(
            "{request} HTTP/1.0\r\nHost: {host}\r\nContent-Length: {length}\r\nAuthorization: Bearer {PASSWORD}"
        );
        write!(stream, "{head}\r\n\r\n{body}").unwrap();
        let mut reply = BufReader::new(stream);
        let lines = reply.by_ref().lines().map(Result::unwrap);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        assert!(head[0][9..].starts_with('2'), "{request}: {}", head[0]);
        reply
    }

    fn send(&self, request: &str, body: &str) -> String {
        std::io::read_to_string(self.open(request, body)).unwrap()
    }

    /// Returns the events of a stream. The server's comments keep it open, so their number is
    /// limited.
    fn events(&self, path: &str) -> impl Iterator<Item = Value> {
        let lines = self.open(&format!("GET {path}"), "").lines();
        let mut comments = 0;
        lines.map(Result::unwrap).filter_map(move |line| {
            comments += usize::from(line.starts_with(':'));
            assert!(comments < 5, "the workflow hangs");
            Some(serde_json::from_str(line.strip_prefix("data:")?).unwrap())
        })
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn start(folder: &Path) -> (Program, Program) {
    let _ = fs::remove_dir_all(folder);
    fs::create_dir_all(folder).unwrap();
    for (file, letter) in [("encryption.key", "E"), ("signing.key", "I")] {
        fs::write(folder.join(file), letter.repeat(43) + "=\n").unwrap();
    }
    let mut python = Command::new("python3");
    let python = Program::start(python.arg(format!("{SOURCE}/count.py")).arg("0"), folder);
    let mut service = Command::new(env!("CARGO_BIN_EXE_documents"));
    service
        .env_remove("GOQUEUE_DRIVER")
        .env("GOQUEUE_CONFIG", format!("{SOURCE}/goqueue.toml"))
        .env("LISTEN", "127.0.0.1:0")
        .env("GOQUEUE_WEB_PASSWORD", PASSWORD)
        .env("COUNTER_URL", format!("http://{}", python.address));
    (Program::start(&mut service, folder), python)
}

fn archived(database: &Connection) -> Vec<(u32, u32)> {
    let mut query = database.prepare("SELECT * FROM archive").unwrap();
    let rows = query.query_map([], |row| row.try_into()).unwrap();
    rows.map(Result::unwrap).collect()
}

#[test]
fn an_approved_document_is_archived_and_a_rejected_one_is_not() {
    let folder = format!("documents-{}", process::id());
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(folder);
    let (service, _python) = start(&folder);
    let database = Connection::open(folder.join("documents.db")).unwrap();

    let text = ["a confidential page"; PAGES].join("\x0c");
    let progress = service.send("PUT /tenants/acme/documents/7", &text);
    let repeated = service.send("PUT /tenants/acme/documents/7", &text);
    assert_eq!(repeated, progress);
    let mut events = service.events(&progress);
    assert!(events.any(|event| event["succeeded"] == PAGES));
    assert_eq!(archived(&database), []);
    let most: u32 = database
        .query_row(MOST_AT_ONCE, [], |row| row.get(0))
        .unwrap();
    assert!(most <= 2, "{most} pages of one tenant ran at once");

    service.send("POST /v1/signals/approved:7", "true");
    assert_eq!(events.last().unwrap()["state"], "succeeded");

    let json = |request: &str, body| serde_json::from_str::<Value>(&service.send(request, body));
    let workflow = progress.trim_end_matches("/events");
    let rerun = json(&format!("POST {workflow}/rerun"), r#"{"from": "summary"}"#).unwrap();
    let rerun = format!("/v1/workflows/{}", rerun["id"].as_str().unwrap());
    for workflow in [workflow, &rerun] {
        service.events(&format!("{workflow}/events")).last();
        let result = json(&format!("GET {workflow}/result?job=summary"), "").unwrap();
        assert_eq!(result["output"], "a confidential page");
    }

    let groups = json("GET /v1/queues/model/groups?group=acme", "").unwrap();
    assert!(groups["groups"][0]["budgets"][0]["used"].as_u64().unwrap() > 0);

    let progress = service.send("PUT /tenants/globex/documents/8", "a confidential draft");
    service.send("POST /v1/signals/approved:8", "false");
    assert_eq!(service.events(&progress).last().unwrap()["state"], "failed");
    assert_eq!(archived(&database), [(7, 36)]);

    let found = service.send("GET /jobs?view=search&tag=document:7", "");
    for name in ["page.count", "document.review", "document.store"] {
        assert!(found.contains(name), "the search does not find {name}");
    }

    let files =
        ["documents.db", "documents.db-wal"].map(|file| fs::read(folder.join(file)).unwrap());
    let stored = String::from_utf8_lossy(&files.concat()).into_owned();
    assert!(stored.contains("page.count") && !stored.contains("confidential"));

    service.send("GET /live", "");
    service.send("GET /ready", "");
    fs::remove_dir_all(folder).unwrap();
}
