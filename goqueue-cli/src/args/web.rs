//! The dashboard.

use std::{env, net::SocketAddr};

use clap::Args;
use goqueue::web::credential::is_placeholder;

use crate::failure::{Failure, Result};

/// The variable with the password. An argument would be visible to other users of the machine.
const PASSWORD: &str = "GOQUEUE_WEB_PASSWORD";

/// Serve the dashboard: queues, failures and jobs in the browser
///
/// With GOQUEUE_WEB_PASSWORD set, the browser asks for this password; any user name is valid.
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
    /// Show no payloads, outputs, or values of steps and signals
    #[arg(long)]
    pub(crate) hide_payloads: bool,
    /// Host name in the browser's address bar, if it is not `localhost` or an IP address; may be
    /// repeated
    #[arg(long = "host", value_name = "NAME")]
    pub(crate) hosts: Vec<String>,
}

impl Web {
    pub(crate) fn password() -> Option<String> {
        env::var(PASSWORD)
            .ok()
            .map(|password| match password.trim_end_matches(['\r', '\n']) {
                // A line end alone must not turn the password off.
                "" => password,
                line => line.to_owned(),
            })
            .filter(|password| !password.is_empty())
    }

    /// Returns a warning if there is no password, although there is a sign that one is needed.
    pub(crate) fn warning(&self) -> Option<String> {
        let right = if self.read_only {
            "see"
        } else {
            "see and change"
        };
        let why = match self.hosts.first() {
            _ if Self::password().is_some() => return None,
            Some(host) => {
                format!("everyone who reaches {host} can {right} all jobs; set {PASSWORD}")
            }
            None => env::var_os(PASSWORD).map(|_| format!("{PASSWORD} is empty"))?,
        };

        Some(format!("this dashboard has no password: {why}"))
    }

    /// Only this machine may use the dashboard without a password.
    pub(crate) fn check(&self) -> Result {
        if let Err(env::VarError::NotUnicode(_)) = env::var(PASSWORD) {
            return Err(Failure::usage(format!("{PASSWORD}: expected UTF-8")));
        }
        if Self::password().is_some_and(|password| is_placeholder(&password)) {
            return Err(Failure::usage(format!(
                "{PASSWORD}: expected a password, got a placeholder such as `null`"
            )));
        }

        if self.listen.ip().is_loopback() || Self::password().is_some() {
            return Ok(());
        }
        let message = format!(
            "`--listen {}` is open to other machines and needs a password",
            self.listen
        );
        Err(Failure::usage(message).help(format!("set {PASSWORD}, or listen on 127.0.0.1")))
    }
}
