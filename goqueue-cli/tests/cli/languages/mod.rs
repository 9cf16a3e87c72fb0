//! The examples in Python and Node, with `goqueue serve`.

mod kills;
mod kubernetes;
mod long;
mod proxy;

use std::{
    fs,
    net::TcpStream,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use goqueue_conformance::server::free_port;
use tokio::time::{Instant, sleep};

use super::{
    places::{Kind, Place, on_backends},
    program::{Answer, PATIENCE, run},
};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples");
const KEY: &str = "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIz";
const TOKEN: &str = "the-token-of-these-tests";
/// The output for a file with the text `abc`.
const OUTPUT: &str = r#"{"id":9007199254740993,"sha256":"ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"}"#;

#[derive(Clone, Copy, Debug)]
enum Language {
    Python,
    Node,
}

/// A process that is killed on drop.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Process {
    /// Starts a server, and waits until it listens.
    async fn listening(command: &mut Command, port: u16) -> Self {
        let mut process = Self(command.stdin(Stdio::null()).spawn().unwrap());
        until("the server listens", async || {
            assert_eq!(process.0.try_wait().unwrap(), None, "{command:?}");
            TcpStream::connect(("127.0.0.1", port)).is_ok()
        })
        .await;
        process
    }
}

async fn until(what: &str, mut is_true: impl AsyncFnMut() -> bool) {
    let end = Instant::now() + PATIENCE;
    while !is_true().await {
        assert!(Instant::now() < end, "waited in vain until {what}");
        sleep(Duration::from_millis(50)).await;
    }
}

fn tool(path: &str) -> PathBuf {
    let tools = std::env::var("GOQUEUE_TEST_LANGUAGES");
    let tools =
        tools.expect("GOQUEUE_TEST_LANGUAGES is not set: `cargo xtask test --extended` sets it");
    Path::new(&tools).join(path)
}

fn example(path: &str) -> PathBuf {
    Path::new(EXAMPLES).join(path)
}

impl Language {
    /// Starts the handler, for the files and the secret in a folder.
    async fn start(self, folder: &Path, port: u16) -> Process {
        let (program, script) = match self {
            Self::Python => (
                tool("python/bin/python"),
                example("languages/python/handler.py"),
            ),
            Self::Node => {
                // Node looks for packages beside the script.
                let (script, packages) = (folder.join("handler.mjs"), folder.join("node_modules"));
                fs::copy(example("languages/node/handler.mjs"), &script).unwrap();
                if !packages.exists() {
                    std::os::unix::fs::symlink(tool("node/node_modules"), packages).unwrap();
                }
                (tool("node/node"), script)
            }
        };
        let mut command = Command::new(program);
        command.arg(script).current_dir(folder).env("FILES", folder);
        command
            .env("PORT", port.to_string())
            .env_remove("HOST")
            .env_remove("SECRET_FILE");
        Process::listening(command.env("no_proxy", "*"), port).await
    }
}

/// A backend with the settings of the example, on free ports.
struct Setup {
    place: Place,
    folder: PathBuf,
    port: u16,
    handler_port: u16,
}

impl Setup {
    async fn new(kind: Kind) -> Self {
        let (port, handler_port) = (free_port(), free_port());
        let settings = fs::read_to_string(example("languages/goqueue.toml")).unwrap();
        // Without its first line, which has the driver.
        let settings = settings.split_once('\n').unwrap().1;
        let settings = settings
            .replace(":8080", ":{port}")
            .replace(":9000", &format!(":{handler_port}"));
        let place = Place::with(kind, &settings.replace("{port}", &port.to_string())).await;
        let folder = place.config.parent().unwrap().to_owned();
        fs::write(folder.join("secret"), format!("{KEY}\n")).unwrap();
        fs::write(folder.join("token"), TOKEN).unwrap();
        fs::write(folder.join("abc"), "abc").unwrap();
        Self {
            place,
            folder,
            port,
            handler_port,
        }
    }

    async fn serve(&self, variables: &[(&str, &str)]) -> Process {
        let mut command = self.place.command(&["serve"]);
        command
            .current_dir(&self.folder)
            .envs(variables.iter().copied());
        Process::listening(&mut command, self.port).await
    }

    async fn handler(&self, language: Language) -> Process {
        language.start(&self.folder, self.handler_port).await
    }

    fn enqueue(&self, args: &[&str]) -> Answer {
        self.enqueue_at(self.port, args)
    }

    fn enqueue_at(&self, port: u16, args: &[&str]) -> Answer {
        let mut command = Command::new(tool("python/bin/python"));
        command
            .arg(example("languages/python/enqueue.py"))
            .args(args);
        command.arg(format!("--server=http://127.0.0.1:{port}"));
        run(command.current_dir(&self.folder).env("no_proxy", "*"))
    }

    /// Has Python enqueue a job for each kind of reply.
    fn check_replies(&self) {
        for later in [&[][..], &["--later"]] {
            let output = self.enqueue(&[&["abc"], later].concat()).out();
            assert_eq!(output.replace([' ', '\n'], ""), OUTPUT);
            let error = self.enqueue(&[&["missing"], later].concat()).refused(1);
            assert!(
                error.contains("dead") && error.contains("no such file"),
                "{error}"
            );
        }
    }
}

on_backends!(python_enqueues_and_node_handles with Python and Node: redis, mysql, postgres, sqlite, sqs_with_state);
async fn python_enqueues_and_node_handles(kind: Kind) {
    let setup = Setup::new(kind).await;
    let processes = (setup.handler(Language::Node).await, setup.serve(&[]).await);
    setup.check_replies();
    drop(processes);
    setup.place.leave().await;
}

#[tokio::test]
#[ignore = "needs Python and Node: `cargo xtask test --extended`"]
async fn both_handlers_work_and_refuse_another_key() {
    for language in [Language::Python, Language::Node] {
        let setup = Setup::new(Kind::Sqlite).await;
        let settings = [("GOQUEUE_RETRY__MAX_ATTEMPTS", "1")];
        let _handler = setup.handler(language).await;
        let server = setup.serve(&settings).await;
        setup.check_replies();
        drop(server);

        fs::write(setup.folder.join("secret"), KEY.replace('M', "N")).unwrap();
        let _server = setup.serve(&settings).await;
        let error = setup.enqueue(&["abc"]).refused(1);
        assert!(
            error.contains("401 Unauthorized: invalid signature"),
            "{error}"
        );
        setup.place.leave().await;
    }
}
