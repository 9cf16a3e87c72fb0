//! Serves the dashboard.

use std::io;

use axum::Router;
use goqueue::web::{
    Access, Dashboard, Right, credential::warn_if_short, has_known_host, has_password,
};
use tokio::net::TcpListener;

use crate::{
    args::web::Web,
    backend::Backend,
    failure::{Failure, Result},
    output,
};

pub(super) async fn run(backend: &Backend, args: Web) -> Result {
    // Fails with advice if the backend cannot be inspected.
    backend.inspect()?;

    let listener = TcpListener::bind(args.listen).await.map_err(|error| {
        let failure = Failure::new(format!("failed to listen on {}: {error}", args.listen));
        match error.kind() {
            io::ErrorKind::AddrInUse => failure.help("`--listen 127.0.0.1:0` chooses a free port"),
            _ => failure,
        }
    })?;
    let address = listener.local_addr()?;

    let warning = args.warning();
    let hides_payloads = args.hide_payloads;
    let mut access = access(args);
    if let Some(warning) = warning {
        say!("warning: {warning}");
        access = access.with_warning(warning);
    }

    let mut dashboard = Dashboard::new(backend.queue(), access);
    if hides_payloads {
        dashboard = dashboard.hide_payloads();
    }

    output::text(&format!("http://{address}/\n"))?;
    say!("note: Ctrl-C stops the dashboard");

    let server = axum::serve(listener, Router::new().fallback_service(dashboard));
    let served = server.with_graceful_shutdown(goqueue::shutdown_signal());
    served
        .await
        .map_err(|error| Failure::new(format!("the dashboard stopped: {error}")))
}

fn access(args: Web) -> Access {
    let password = Web::password();
    if let Some(password) = &password {
        warn_if_short("the dashboard's password", password);
    }

    let right = if args.read_only {
        Right::Read
    } else {
        Right::Change
    };
    Access::by(move |request| match &password {
        _ if !has_known_host(request, &args.hosts) => Right::Denied,
        Some(password) if !has_password(request, password) => Right::Login,
        _ => right,
    })
}
