//! `goqueue serve`

use goqueue::serve::Server;

use crate::{
    args::{serve::Serve, web::Web},
    backend::Backend,
    failure::Result,
    output,
};

pub(super) async fn run(backend: &Backend, args: &Serve) -> Result {
    if Web::password().is_some() {
        say!(
            "warning: ignoring GOQUEUE_WEB_PASSWORD: here the passwords of the dashboard are `serve.tokens`"
        );
    }

    // The handler is installed first, so that a signal right after `listening on` is printed stops
    // the server gracefully.
    let signal = goqueue::shutdown_signal();
    let server = Server::bind(backend.queue(), args.listen).await?;
    output::text(&format!("listening on http://{}\n", server.address()))?;
    Ok(server.run_until(signal).await?)
}
