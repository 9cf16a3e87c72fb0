//! Serves the dashboard.

use std::io;

use axum::Router;
use goqueue::web::{Access, Dashboard, Right, has_known_host, local::SECRET};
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

    let link = format!("http://{address}/");
    let link = if args.unguarded {
        link
    } else {
        SECRET.link(&link)
    };

    let hides_payloads = args.hide_payloads;
    let mut dashboard = Dashboard::new(backend.queue(), access(args));
    if hides_payloads {
        dashboard = dashboard.hide_payloads();
    }

    output::text(&format!("{link}\n"))?;
    say!("note: Ctrl-C stops the dashboard");

    let server = axum::serve(listener, Router::new().fallback_service(dashboard));
    let served = server.with_graceful_shutdown(goqueue::shutdown_signal());
    served
        .await
        .map_err(|error| Failure::new(format!("the dashboard stopped: {error}")))
}

fn access(args: Web) -> Access {
    let right = if args.read_only {
        Right::Read
    } else {
        Right::Change
    };
    Access::by(move |request| {
        if !has_known_host(request, &args.hosts) {
            Right::Denied
        } else if args.unguarded || SECRET.admits(request) {
            right
        } else {
            Right::Login
        }
    })
}
