//! `goqueue serve`

use std::env;

use goqueue::{serve::Server, web::local::PASSWORD};

use crate::{
    args::{serve::Serve, web::check_password},
    backend::Backend,
    failure::{Failure, Result},
    output,
};

pub(super) async fn run(backend: &Backend, args: &Serve) -> Result {
    let settings = backend.queue().config().settings();
    let has_own_guard = settings.iter().any(|one| {
        one.key.starts_with("serve.tokens.")
            || (one.key == "serve.unguarded" && one.value == "true")
    });
    if !has_own_guard {
        check_password()?;
    } else if env::var_os(PASSWORD).is_some() {
        let message =
            format!("expected {PASSWORD} only without `serve.tokens` and `serve.unguarded`");
        return Err(
            Failure::usage(message).help("unset it; the dashboard takes a token as its password")
        );
    }

    // The handler is installed first, so that a signal right after `listening on` is printed stops
    // the server gracefully.
    let signal = goqueue::shutdown_signal();
    let server = Server::bind(backend.queue(), args.listen).await?;
    output::text(&format!("listening on http://{}\n", server.address()))?;
    Ok(server.run_until(signal).await?)
}
