//! The examples behind nginx, with a change of keys and with restarts of the handler.

use std::{fs, process::Command};

use goqueue::QueueName;
use goqueue_conformance::server::free_port;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::{KEY, Language, OUTPUT, Process, Setup, TOKEN, example, tool, until};
use crate::{places::Kind, program::run};

const CALLBACK_TIMEOUT: (&str, &str) = ("GOQUEUE_FORWARD__FILES__CALLBACK_TIMEOUT", "10s");

/// nginx with the settings of the example.
struct Proxy {
    _process: Process,
    api_port: u16,
    /// The variables that send requests and callbacks through it.
    urls: [(&'static str, String); 2],
}

impl Proxy {
    async fn start(setup: &Setup) -> Self {
        let (api_port, handler_port) = (free_port(), free_port());
        let mut servers = fs::read_to_string(example("languages/nginx.conf")).unwrap();
        for (usual, own) in [
            (8080, setup.port),
            (8081, api_port),
            (9000, setup.handler_port),
            (9001, handler_port),
        ] {
            servers = servers.replace(&format!(":{usual};"), &format!(":{own};"));
        }
        let folder = setup.folder.display();
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let paths = paths
            .map(|kind| format!("{kind}_temp_path {folder}/{kind};"))
            .concat();
        let all = format!(
            "daemon off; master_process off; user root; pid {folder}/pid; error_log stderr crit; events {{}}
             http {{ access_log off; {paths}\n{servers} }}"
        );
        fs::write(setup.folder.join("nginx.conf"), all).unwrap();
        let mut command = Command::new(tool("nginx"));
        command
            .args(["-e", "stderr", "-c"])
            .arg(setup.folder.join("nginx.conf"));
        Self {
            _process: Process::listening(&mut command, handler_port).await,
            api_port,
            urls: [
                (
                    "GOQUEUE_SERVE__PUBLIC_URL",
                    format!("http://127.0.0.1:{api_port}"),
                ),
                (
                    "GOQUEUE_FORWARD__FILES__URL",
                    format!("http://127.0.0.1:{handler_port}/jobs"),
                ),
            ],
        }
    }

    async fn serve(&self, setup: &Setup) -> Process {
        let [first, second] = &self.urls;
        let variables = [
            (first.0, &*first.1),
            (second.0, &*second.1),
            CALLBACK_TIMEOUT,
        ];
        setup.serve(&variables).await
    }
}

#[tokio::test]
#[ignore = "needs Python and Node: `cargo xtask test --extended`"]
async fn a_workflow_and_a_long_job_run_behind_nginx_and_through_a_change_of_keys() {
    for language in [Language::Python, Language::Node] {
        let setup = Setup::new(Kind::Sqlite).await;
        let proxy = Proxy::start(&setup).await;
        let enqueue = |args: &[&str]| setup.enqueue_at(proxy.api_port, args);
        let set_keys = |keys: &str| fs::write(setup.folder.join("secret"), keys).unwrap();
        fs::write(setup.folder.join("other"), "other").unwrap();
        let compare = |other, is_same: bool| {
            let output = enqueue(&["abc", "--compare", other]).out();
            assert_eq!(output.trim(), format!(r#"{{"same": {is_same}}}"#));
        };
        let (handler, server) = (setup.handler(language).await, proxy.serve(&setup).await);
        compare("abc", true);

        // The handler is first to learn of the new key, and goqueue first to forget the old one.
        let new = KEY.replace('M', "N");
        set_keys(&format!("# new\n{new}\n{KEY}\n"));
        drop(handler);
        let _handler = setup.handler(language).await;
        compare("other", false);
        set_keys(&new);
        drop(server);
        let _server = proxy.serve(&setup).await;

        let long = enqueue(&["abc", "--later", "--seconds=4"]);
        assert!(long.stderr.contains(" of 4"), "{}", long.stderr);
        assert_eq!(long.out().replace([' ', '\n'], ""), OUTPUT);
        setup.place.leave().await;
    }
}

#[tokio::test]
#[ignore = "needs Python and Node: `cargo xtask test --extended`"]
async fn nginx_passes_on_keys_with_slashes_and_the_refusal_of_a_large_body() {
    const CLIENT: &str = "
import sys, urllib.error, urllib.request
for path, body in [('signals/a%2Fb', b'1'), ('queues/a/jobs', b' ' * 6_000_000)]:
    request = urllib.request.Request(f'{sys.argv[1]}/v1/{path}', body, {'Authorization': f'Bearer {sys.argv[2]}'})
    try: print(urllib.request.urlopen(request).read())
    except urllib.error.HTTPError as error: print(error.read())";
    let setup = Setup::new(Kind::Sqlite).await;
    let proxy = Proxy::start(&setup).await;
    let _server = proxy.serve(&setup).await;
    let mut command = Command::new(tool("python/bin/python"));
    command.args(["-c", CLIENT, &proxy.urls[0].1, TOKEN]);
    let said = run(command.env("no_proxy", "*")).out();
    assert!(
        said.contains(r#""key":"a/b""#) && said.contains("at most 4194304 bytes"),
        "{said}"
    );
    setup.place.leave().await;
}

#[tokio::test]
#[ignore = "needs Python and Node: `cargo xtask test --extended`"]
async fn behind_nginx_a_stranger_gets_nothing_from_any_route() {
    // Prints each status that a route gives. The description lists all routes of the API.
    const CLIENT: &str = "
import json, re, sys, urllib.error, urllib.request
server, job = sys.argv[1:]
paths = json.load(urllib.request.urlopen(f'{server}/v1/openapi.json'))['paths']
routes = [(method.upper(), path) for path in paths for method in paths[path]]
assert len(routes) > 30
def status(method, path):
    path = re.sub('{[a-z]+}', 'idle', path.replace('{id}', job))
    body = b'action=pause&queue=idle' if path == '/' else b'{}'
    request = urllib.request.Request(server + path, None if method == 'GET' else body, method=method)
    try: return urllib.request.urlopen(request).status
    except urllib.error.HTTPError as error: return error.status if b'marmalade' not in error.read() else 0
others = [('GET', '/'), ('GET', '/?queue=idle'), ('POST', '/'), ('GET', '/metrics')]
print({status(*route) for route in routes + others}, status('POST', '/v1/callbacks/x'))";

    let setup = Setup::new(Kind::Sqlite).await;
    let settings = fs::read_to_string(&setup.place.config).unwrap();
    let without_tokens = settings.replace("tokens.admin = \"token\"", "");
    assert_ne!(settings, without_tokens);
    fs::write(&setup.place.config, without_tokens).unwrap();

    let queue = setup.place.queue().await;
    let job = queue.enqueue_raw("a", "\"marmalade\"").queue("idle");
    let job = job.await.unwrap().id();
    let proxy = Proxy::start(&setup).await;
    let _server = proxy.serve(&setup).await;

    let mut command = Command::new(tool("python/bin/python"));
    command.args(["-c", CLIENT, &proxy.urls[0].1, &job.to_string()]);
    assert_eq!(run(command.env("no_proxy", "*")).out().trim(), "{401} 404");
    let idle = QueueName::new("idle").unwrap();
    assert_eq!(
        queue.inspect().unwrap().stats(&idle).await.unwrap().ready,
        1
    );
    setup.place.leave().await;
}

#[tokio::test]
#[ignore = "needs Python and Node: `cargo xtask test --extended`"]
async fn no_job_with_one_attempt_dies_of_ten_restarts_of_its_handler() {
    for (has_proxy, jobs) in [(false, 10_000), (true, 2_000)] {
        let setup = Setup::new(Kind::Sqlite).await;
        let (queue, name) = (setup.place.queue().await, QueueName::new("files").unwrap());
        let stats = async || queue.inspect().unwrap().stats(&name).await.unwrap();
        let left = async || {
            let stats = stats().await;
            stats.ready + stats.scheduled + stats.running
        };
        let proxy = Proxy::start(&setup).await;
        let _server = match has_proxy {
            true => proxy.serve(&setup).await,
            false => setup.serve(&[]).await,
        };
        let enqueue = async || {
            let payloads = vec![r#"{"id":1,"file":"abc"}"#; jobs / 20];
            let jobs = queue.enqueue_all_raw("file.checksum", payloads);
            jobs.queue("files").max_attempts(1).await.unwrap();
        };
        let drain = async || {
            while let before @ 1.. = left().await {
                until("more have ended", async || left().await < before).await;
            }
        };
        for _ in 0..10 {
            let mut handler = setup.handler(Language::Node).await;
            let id = Pid::from_raw(handler.0.id().try_into().unwrap());
            // So that no job meets two restarts. The fourth would cost it an attempt, since the job
            // may be what stops its handler.
            drain().await;
            enqueue().await;
            until("work resumes", async || left().await < jobs as u64 / 20).await;
            // The handler is frozen until it has more requests, since one or two misses are no sign
            // of a restart.
            kill(id, Signal::SIGSTOP).unwrap();
            enqueue().await;
            until("more are sent", async || stats().await.running > 10).await;
            kill(id, Signal::SIGTERM).unwrap();
            kill(id, Signal::SIGCONT).unwrap();
            assert!(handler.0.wait().unwrap().success());
        }
        let _handler = setup.handler(Language::Node).await;
        drain().await;
        assert_eq!(stats().await.dead, 0, "{has_proxy}");
        setup.place.leave().await;
    }
}
