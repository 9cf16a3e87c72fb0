//! The dashboard.

use std::{env, net::SocketAddr};

use clap::Args;
use goqueue::web::{credential::is_placeholder, local::PASSWORD};

use crate::failure::{Failure, Result};

/// Serve the dashboard: queues, failures and jobs in the browser
///
/// Prints its address with a random token, which lets a browser in. With GOQUEUE_WEB_PASSWORD set,
/// the browser asks for this password instead; any user name is valid.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue web
  goqueue web --listen 127.0.0.1:9000 --read-only
  GOQUEUE_WEB_PASSWORD=… goqueue web --listen 0.0.0.0:8080 --host jobs.example.org")]
pub(crate) struct Web {
    /// Address and port; port 0 chooses a free one
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8080")]
    pub(crate) listen: SocketAddr,
    /// Show everything and change nothing
    #[arg(long)]
    pub(crate) read_only: bool,
    /// Let in everyone who reaches the address; only behind a login of your own
    #[arg(long)]
    pub(crate) unguarded: bool,
    /// Show no payloads, outputs, or values of steps and signals
    #[arg(long)]
    pub(crate) hide_payloads: bool,
    /// Host name in the browser's address bar, if it is not `localhost` or an IP address; may be
    /// repeated
    #[arg(long = "host", value_name = "NAME")]
    pub(crate) hosts: Vec<String>,
}

impl Web {
    pub(crate) fn check(&self) -> Result {
        if self.unguarded && env::var_os(PASSWORD).is_some() {
            return Err(Failure::usage(format!(
                "expected either `--unguarded` or {PASSWORD}, got both"
            )));
        }
        check_password()
    }
}

/// Refuses a password that is set by mistake. With a random token in its place, the server would
/// start, and let in none of those who know the password.
pub(crate) fn check_password() -> Result {
    let problem = match env::var(PASSWORD) {
        Err(env::VarError::NotUnicode(_)) => "expected UTF-8",
        Ok(text) if is_placeholder(&text) => {
            "expected a password, got a placeholder such as `null`, or nothing"
        }
        _ => return Ok(()),
    };
    Err(Failure::usage(format!("{PASSWORD}: {problem}"))
        .help("set a password, or unset the variable to get a random token"))
}
