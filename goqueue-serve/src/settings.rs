//! The table `[serve]`.

use std::{
    fs::File,
    io::{self, Read},
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
};

use goqueue_core::{
    Config, Result,
    config::{ConfigError, decode_text, unexpanded},
};
use goqueue_web::credential::is_placeholder;
use serde::Deserialize;
use url::Url;

use crate::{
    api::{DEFAULT_MAX_BODY, DEFAULT_MAX_STREAMS},
    tokens::{Guard, Right, Tokens},
};

/// The largest file of tokens, in bytes.
const LARGEST_FILE: u64 = 64 * 1024;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Raw {
    /// The IP address and the port; `--listen` replaces it. Default: 127.0.0.1:8080.
    listen: String,
    /// The URL at which endpoints report the results of forwarded jobs. Default: the address that
    /// it listens on.
    public_url: Option<String>,
    tokens: TokenFiles,
    /// Lets everyone who reaches the server do everything. Only for a server behind an
    /// authentication of your own. Default: false.
    unguarded: bool,
    /// The largest body of a request, as a number of bytes: at least 1,024. Default: 4 MiB.
    max_body: usize,
    /// How many streams of events may be open, as far as `ulimit -n` allows. Default: 2,000.
    max_streams: u32,
}

#[derive(Default, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "a table with `enqueue`, `metrics`, `read` or `admin`"
)]
struct TokenFiles {
    /// A file with [tokens](http-api.md#settings-and-tokens) that may create jobs, batches and
    /// workflows, and send signals and messages. Default: none.
    enqueue: Option<PathBuf>,
    /// A file with tokens that may only read `/metrics` and the counts of queues. Default: none.
    metrics: Option<PathBuf>,
    /// A file with tokens that may use every `GET`, and so read payloads, outputs and `/metrics`.
    /// Default: none.
    read: Option<PathBuf>,
    /// A file with tokens that may do everything. Default: none.
    admin: Option<PathBuf>,
}

impl Default for Raw {
    fn default() -> Self {
        Self {
            listen: "127.0.0.1:8080".into(),
            public_url: None,
            tokens: TokenFiles::default(),
            unguarded: false,
            max_body: DEFAULT_MAX_BODY,
            max_streams: DEFAULT_MAX_STREAMS,
        }
    }
}

pub(crate) struct Settings {
    pub(crate) listen: SocketAddr,
    pub(crate) public_url: Option<String>,
    pub(crate) guard: Guard,
    pub(crate) max_body: usize,
    pub(crate) max_streams: u32,
}

impl Settings {
    /// Validates the table and reads the tokens. `listen` replaces the setting.
    pub(crate) fn read(config: &Config, listen: Option<SocketAddr>) -> Result<Self> {
        let raw: Raw = config.driver_table("serve")?;
        raw.check(listen)
            .map_err(|error| config.located(error.into()))
    }
}

/// Returns the URL by which programs on this machine reach an address.
pub(crate) fn local_url(mut address: SocketAddr) -> String {
    match address {
        _ if !address.ip().is_unspecified() => {}
        SocketAddr::V4(_) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        SocketAddr::V6(_) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
    }
    format!("http://{address}")
}

impl Raw {
    fn check(self, listen: Option<SocketAddr>) -> Result<Settings, ConfigError> {
        let own = self.listen.parse().map_err(|_| {
            let expected = "expected an IP address and a port, such as `127.0.0.1:8080`";
            ConfigError::new("serve.listen", format!("{expected}, got `{}`", self.listen))
        })?;
        let listen: SocketAddr = listen.unwrap_or(own);

        let guard = match (self.tokens.read_all()?, self.unguarded) {
            (None, false) => Guard::Local(Arc::default()),
            (None, true) => Guard::Open,
            (Some(tokens), false) => tokens.into(),
            (Some(_), true) => {
                let problem = "expected either this or `serve.tokens`, got both";
                return Err(ConfigError::new("serve.unguarded", problem));
            }
        };

        if self.max_body < 1024 {
            let problem = format!("expected at least 1024 (bytes), got {}", self.max_body);
            return Err(ConfigError::new("serve.max_body", problem));
        }

        Ok(Settings {
            listen,
            public_url: self.public_url.as_deref().map(public_url).transpose()?,
            guard,
            max_body: self.max_body,
            max_streams: self.max_streams,
        })
    }
}

fn public_url(given: &str) -> Result<String, ConfigError> {
    let url = Url::parse(given).ok().filter(|url| {
        matches!(url.scheme(), "http" | "https")
            && url.query().is_none()
            && url.fragment().is_none()
    });
    let url = url.map(|url| url.as_str().trim_end_matches('/').to_owned());
    url.ok_or_else(|| {
        let problem = format!("expected an `http` or `https` URL without a query, got `{given}`");
        ConfigError::new("serve.public_url", problem)
    })
}

impl TokenFiles {
    /// Returns `None` if no file is set.
    fn read_all(&self) -> Result<Option<Tokens>, ConfigError> {
        let files = [
            (Right::Enqueue, &self.enqueue),
            (Right::Metrics, &self.metrics),
            (Right::Read, &self.read),
            (Right::Admin, &self.admin),
        ];

        let mut tokens = None;
        for (right, path) in files {
            let Some(path) = path else { continue };
            // The error omits the path, since the user may have put the token itself there.
            let found = read_tokens(path).map_err(|error| {
                let problem = format!("expected a file with one token on each line: {error}");
                ConfigError::new(format!("serve.tokens.{}", right.as_str()), problem)
            })?;
            let add = |tokens: Tokens, token: String| tokens.with(right, token);
            tokens = Some(found.into_iter().fold(tokens.unwrap_or_default(), add));
        }

        Ok(tokens)
    }
}

/// Returns the lines of a file of tokens or keys, without empty lines and comments.
pub(crate) fn secret_lines(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().map(str::trim);
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// Groups the lines that may be one value, since `openssl` and `base64` have wrapped it.
pub(crate) fn wrapped<'a>(lines: &'a [&'a str]) -> impl Iterator<Item = &'a [&'a str]> {
    lines.chunk_by(|line, _| {
        let line = line.strip_prefix("whsec_").unwrap_or(line);
        matches!(line.len(), 64 | 76) && !line.ends_with('=')
    })
}

fn read_tokens(path: &Path) -> io::Result<Vec<String>> {
    let refuse = |problem: &str| Err(io::Error::other(problem));
    if unexpanded(path).is_some() {
        return refuse("only a shell expands `~` and variables");
    }

    let mut file = File::open(path)?.take(LARGEST_FILE + 1);
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    if file.limit() == 0 {
        return refuse("it is larger than 64 KiB");
    }

    let text = decode_text(&bytes)?;
    let lines = Vec::from_iter(secret_lines(&text));
    let joined = wrapped(&lines)
        .filter(|parts| parts.len() > 1)
        .map(<[_]>::concat);
    let tokens = Vec::from_iter(lines.iter().map(|line| (*line).to_owned()).chain(joined));

    if tokens.is_empty() {
        refuse("it is empty, or has only comments")
    } else if tokens.iter().any(|token| is_placeholder(token)) {
        refuse("a line is a placeholder such as `null`")
    } else if tokens
        .iter()
        .any(|token| token.contains(|c: char| !c.is_ascii_graphic()))
    {
        refuse("a line has a space or a character that is not ASCII")
    } else {
        Ok(tokens)
    }
}
