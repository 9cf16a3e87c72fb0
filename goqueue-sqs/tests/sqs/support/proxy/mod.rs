//! A proxy in front of an emulator. The tests of the command and the example `strict` share it.

#![allow(
    dead_code,
    unreachable_pub,
    clippy::unwrap_used,
    reason = "each program uses its part, and a test fails by panicking"
)]

mod habits;
mod policy;

use std::{
    collections::BTreeMap,
    ops::ControlFlow,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::oneshot,
    task::JoinHandle,
};

use habits::Habits;
pub use policy::Policy;

/// The status and the body of a response.
type Response = (&'static str, Value);

/// An HTTP proxy to a service. It counts calls and can fail some of them.
pub struct Proxy {
    pub port: u16,
    state: Arc<State>,
    task: JoinHandle<()>,
}

#[derive(Default)]
struct State {
    calls: Mutex<BTreeMap<String, usize>>,
    seen: AtomicUsize,
    /// One in this many responses fails; zero for none.
    break_one_in: AtomicUsize,
    /// The response to send instead of forwarding a call.
    instead: Mutex<Option<Instead>>,
    /// Whether connections are closed without a response.
    is_cut: AtomicBool,
    /// Whether connections that get a call stay open without a response, for ever.
    is_silent: AtomicBool,
    /// The action and the parameters of each call that has arrived.
    requests: Mutex<Vec<(String, Value)>>,
    hold: Mutex<Option<Hold>>,
    rewrite: Mutex<Option<Box<Rewrite>>>,
    policy: Mutex<Option<Policy>>,
    habits: Mutex<Option<Habits>>,
}

type Rewrite = dyn FnMut(&str, &Value, &mut Value) + Send;

struct Hold {
    action: &'static str,
    skip: usize,
    arrived: oneshot::Sender<oneshot::Sender<()>>,
}

/// A response of the proxy to calls of one action.
#[derive(Clone)]
pub struct Instead {
    pub action: &'static str,
    pub status: &'static str,
    pub body: String,
    /// The remaining number of uses.
    pub times: usize,
}

impl Proxy {
    /// Starts a proxy for the service of a driver URL.
    pub async fn before(url: &str) -> Self {
        let target = url.split("endpoint=http://").nth(1).unwrap();
        let target = target.split('&').next().unwrap().to_owned();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let state = Arc::new(State::default());
        let shared = Arc::clone(&state);
        let task = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let (state, target) = (Arc::clone(&shared), target.clone());
                tokio::spawn(async move {
                    // An error means that either side has closed the connection.
                    let _ = pass(client, &target, &state).await;
                });
            }
        });
        Self { port, state, task }
    }

    /// Starts a proxy with the policy of the README and the [habits] of the real service.
    pub async fn strict(url: &str, seed: u64) -> Self {
        let proxy = Self::before(url).await;
        proxy.enforce(Policy::of_readme(url));
        *proxy.state.habits.lock().unwrap() = Some(Habits::new(seed));
        proxy
    }

    /// Refuses the calls that a policy does not allow.
    pub fn enforce(&self, policy: Policy) {
        *self.state.policy.lock().unwrap() = Some(policy);
    }

    /// Returns the driver URL through this proxy.
    pub fn through(&self, url: &str) -> String {
        let (head, rest) = url.split_once("endpoint=http://").unwrap();
        let options = rest.split_once('&').map_or("", |(_, options)| options);
        format!("{head}endpoint=http://127.0.0.1:{}&{options}", self.port)
    }

    /// Returns the number of calls by action, without those that got an [`Instead`].
    pub fn calls(&self) -> BTreeMap<String, usize> {
        self.state.calls.lock().unwrap().clone()
    }

    /// Returns the parameters of the calls of an action, also of those in progress.
    pub fn requests(&self, action: &str) -> Vec<Value> {
        let requests = self.state.requests.lock().unwrap();
        let wanted = requests.iter().filter(|(name, _)| name == action);
        wanted.map(|(_, request)| request.clone()).collect()
    }

    /// Returns the number of long polls that have started.
    pub fn polls(&self) -> usize {
        let receives = self.requests("ReceiveMessage");
        receives
            .iter()
            .filter(|receive| receive["WaitTimeSeconds"] != 0)
            .count()
    }

    /// Holds a call of an action, after `skip` others. Resolves on its arrival, to a sender that
    /// forwards it.
    pub fn hold(
        &self,
        action: &'static str,
        skip: usize,
    ) -> oneshot::Receiver<oneshot::Sender<()>> {
        let (arrived, held) = oneshot::channel();
        *self.state.hold.lock().unwrap() = Some(Hold {
            action,
            skip,
            arrived,
        });
        held
    }

    /// Changes responses, given the action and the parameters of their calls. One with `__type` is
    /// an error.
    pub fn rewrite(&self, rewrite: impl FnMut(&str, &Value, &mut Value) + Send + 'static) {
        *self.state.rewrite.lock().unwrap() = Some(Box::new(rewrite));
    }

    pub fn silence(&self, is_silent: bool) {
        self.state.is_silent.store(is_silent, Ordering::SeqCst);
    }

    pub fn reset(&self) {
        self.state.requests.lock().unwrap().clear();
        self.state.calls.lock().unwrap().clear();
    }

    /// Fails one in `count` responses: alternately the connection is closed, or a 500 is sent.
    pub fn break_one_in(&self, count: usize) {
        self.state.break_one_in.store(count, Ordering::SeqCst);
    }

    pub fn answer(&self, instead: Instead) {
        *self.state.instead.lock().unwrap() = Some(instead);
    }

    pub fn cut(&self, is_cut: bool) {
        self.state.is_cut.store(is_cut, Ordering::SeqCst);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn pass(mut client: TcpStream, target: &str, state: &State) -> std::io::Result<()> {
    loop {
        let Some(request) = read_message(&mut client).await? else {
            return Ok(());
        };
        if state.is_cut.load(Ordering::SeqCst) {
            return Ok(());
        }
        let (action, parameters) = (action(&request), body(&request));
        let is_silent = state.is_silent.load(Ordering::SeqCst);
        state
            .requests
            .lock()
            .unwrap()
            .push((action.clone(), parameters.clone()));
        if is_silent {
            return std::future::pending().await;
        }
        if let Some(released) = held(state, &action)
            && released.await.is_err()
        {
            return Ok(());
        }
        if let Some(instead) = own_answer(state, &action) {
            let (status, body) = (instead.status, instead.body);
            client.write_all(answer(status, &body).as_bytes()).await?;
            continue;
        }
        let Some(mut reply) = serve(&request, target, state).await? else {
            return Ok(());
        };
        if let Some(rewrite) = &mut *state.rewrite.lock().unwrap() {
            let mut changed = body(&reply);
            rewrite(&action, &parameters, &mut changed);
            if changed != body(&reply) {
                let status = if changed["__type"].is_null() {
                    "200 OK"
                } else {
                    "400 Bad Request"
                };
                reply = answer(status, &changed.to_string()).into_bytes();
            }
        }
        *state.calls.lock().unwrap().entry(action).or_default() += 1;
        let one_in = state.break_one_in.load(Ordering::SeqCst);
        let nth = state.seen.fetch_add(1, Ordering::SeqCst);
        if one_in > 0 && nth % one_in == one_in - 1 {
            if (nth / one_in).is_multiple_of(2) {
                return Ok(());
            }
            let body = r#"{"__type":"com.amazonaws.sqs#InternalError","message":"broken"}"#;
            client
                .write_all(answer("500 Internal Server Error", body).as_bytes())
                .await?;
            continue;
        }
        client.write_all(&reply).await?;
    }
}

/// Returns the response of the emulator, after the policy and the habits have had their effect.
async fn serve(request: &[u8], target: &str, state: &State) -> std::io::Result<Option<Vec<u8>>> {
    let action = action(request);
    let mut parameters = body(request);
    let respond = |(status, body): Response| Ok(Some(answer(status, &body.to_string()).into()));

    if let Some(policy) = &*state.policy.lock().unwrap()
        && let Some(refusal) = policy.refusal(&action, &parameters)
    {
        return respond(refusal);
    }
    if state.habits.lock().unwrap().is_none() {
        return forward(request, target).await;
    }

    let habits = || state.habits.lock().unwrap();
    let is_retry = find(request, b"attempt=1;").is_none();
    let before = habits()
        .as_mut()
        .unwrap()
        .before(&action, &mut parameters, is_retry);
    let withheld = match before {
        ControlFlow::Break(response) => return respond(response),
        ControlFlow::Continue(withheld) => withheld,
    };

    let reply = forward(&with_body(request, &parameters), target).await?;
    Ok(reply.map(|reply| {
        let mut changed = body(&reply);
        habits()
            .as_mut()
            .unwrap()
            .after(&action, &parameters, withheld, &mut changed);
        with_body(&reply, &changed)
    }))
}

async fn forward(request: &[u8], target: &str) -> std::io::Result<Option<Vec<u8>>> {
    // The service closes idle connections.
    let mut server = TcpStream::connect(target).await?;
    server.write_all(request).await?;
    read_message(&mut server).await
}

/// Replaces the body of a request or a response. The emulators check no signature.
fn with_body(message: &[u8], body: &Value) -> Vec<u8> {
    let head = String::from_utf8_lossy(&message[..find(message, b"\r\n\r\n").unwrap()]);
    let is_kept = |line: &&str| !line.to_ascii_lowercase().starts_with("content-length:");
    let head = Vec::from_iter(head.lines().filter(is_kept)).join("\r\n");

    let body = body.to_string();
    format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).into()
}

fn held(state: &State, action: &str) -> Option<oneshot::Receiver<()>> {
    let mut hold = state.hold.lock().unwrap();
    let wanted = hold.as_mut().filter(|hold| hold.action == action)?;
    if wanted.skip > 0 {
        wanted.skip -= 1;
        return None;
    }
    let (release, released) = oneshot::channel();
    hold.take()?.arrived.send(release).ok()?;
    Some(released)
}

fn body(message: &[u8]) -> Value {
    let head = find(message, b"\r\n\r\n").unwrap();
    serde_json::from_slice(&message[head..]).unwrap_or_default()
}

fn own_answer(state: &State, action: &str) -> Option<Instead> {
    let mut instead = state.instead.lock().unwrap();
    let wanted = instead.as_mut()?;
    if wanted.action != action || wanted.times == 0 {
        return None;
    }
    wanted.times -= 1;
    Some(wanted.clone())
}

fn answer(status: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "HTTP/1.1 {status}\r\ncontent-type: application/x-amz-json-1.0\r\n\
         content-length: {length}\r\n\r\n{body}"
    )
}

fn action(request: &[u8]) -> String {
    let head = String::from_utf8_lossy(request);
    let line = head
        .lines()
        .find(|line| line.to_ascii_lowercase().starts_with("x-amz-target:"));
    line.and_then(|line| line.rsplit('.').next())
        .unwrap_or("other")
        .trim()
        .to_owned()
}

/// Reads one HTTP/1.1 message, head and body; `None` at the end of the connection.
pub(super) async fn read_message(stream: &mut TcpStream) -> std::io::Result<Option<Vec<u8>>> {
    let mut message = Vec::new();
    let head = loop {
        if let Some(at) = find(&message, b"\r\n\r\n") {
            break at + 4;
        }
        if stream.read_buf(&mut message).await? == 0 {
            return Ok(None);
        }
    };
    let text = String::from_utf8_lossy(&message[..head]).to_ascii_lowercase();
    let field = |name: &str| {
        let line = text.lines().find(|line| line.starts_with(name))?;
        Some(line[name.len()..].trim().to_owned())
    };
    if field("transfer-encoding:").is_some_and(|coding| coding.contains("chunked")) {
        while !message.ends_with(b"0\r\n\r\n") {
            if stream.read_buf(&mut message).await? == 0 {
                return Ok(None);
            }
        }
        return Ok(Some(message));
    }
    let length: usize = field("content-length:")
        .and_then(|text| text.parse().ok())
        .unwrap_or(0);
    while message.len() < head + length {
        if stream.read_buf(&mut message).await? == 0 {
            return Ok(None);
        }
    }
    Ok(Some(message))
}

fn find(bytes: &[u8], part: &[u8]) -> Option<usize> {
    bytes.windows(part.len()).position(|window| window == part)
}
