use std::{
    collections::BTreeMap,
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

    /// Returns the driver URL through this proxy.
    pub fn through(&self, url: &str) -> String {
        let (head, rest) = url.split_once("endpoint=http://").unwrap();
        let options = rest.split_once('&').map_or("", |(_, options)| options);
        format!("{head}endpoint=http://127.0.0.1:{}&{options}", self.port)
    }

    /// Returns the number of forwarded calls by action.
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

    /// Holds a call of an action, after `skip` others. Resolves on its arrival, to a sender that forwards it.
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

    /// Changes responses, given the action and the parameters of their calls. One with `__type` is an error.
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
        // The service closes idle connections.
        let mut server = TcpStream::connect(target).await?;
        server.write_all(&request).await?;
        let Some(mut reply) = read_message(&mut server).await? else {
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
