//! Runs the web server and the worker in one process, until Ctrl-C.

use std::{error::Error, net::Ipv4Addr, process::ExitCode, time::Duration};

use clap::Parser;
use goqueue::{JobLogs, middleware::default_stack, prelude::*, shutdown_signal, web::Access};
use goqueue_shop::{demo, http, services::Services};
use tokio::net::TcpListener;
use tracing_subscriber::{filter::LevelFilter, prelude::*};

/// An example application of goqueue.
#[derive(Parser)]
struct Args {
    /// Where the jobs are stored
    #[arg(long, default_value = "sqlite://shop.db")]
    driver: String,
    /// The port on 127.0.0.1, or 0 for any free one
    #[arg(long, default_value_t = 3000)]
    port: u16,
    /// Simulate no customers and no outages
    #[arg(long)]
    no_demo: bool,
}

#[tokio::main]
async fn main() -> ExitCode {
    // The terminal gets only warnings. Each finished job keeps what its handler has logged.
    let terminal = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    tracing_subscriber::registry()
        .with(terminal.with_filter(LevelFilter::WARN))
        .with(JobLogs::new().with_filter(LevelFilter::INFO))
        .init();

    if let Err(error) = run(Args::parse()).await {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

async fn run(args: Args) -> Result<(), Box<dyn Error>> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, args.port))
        .await
        .map_err(|error| {
            format!(
                "failed to listen on port {}: {error}; choose another with --port",
                args.port
            )
        })?;
    let address = listener.local_addr()?;

    let mut config = Config::load()?.with_driver(args.driver.as_str());
    config
        .finished
        .keep
        .get_or_insert(Duration::from_secs(7 * 24 * 3600));
    let queue = Queue::connect(&config).await?;

    let services = Services::default();
    let worker = default_stack(Worker::builder(&queue))
        .state(services.clone())
        .build()?;
    let worker = worker.run_until(shutdown_signal());

    let routes = http::routes(&queue, Access::local_at(format!("http://{address}/jobs")));
    let server = axum::serve(listener, routes).with_graceful_shutdown(shutdown_signal());
    if !args.no_demo {
        tokio::spawn(demo::run(queue.clone(), services));
    }

    println!("listening on http://{address}/");
    let (report, ()) = tokio::try_join!(
        async { worker.await.map_err(Box::<dyn Error>::from) },
        async { Ok(server.await?) },
    )?;

    println!(
        "stopped: {} runs finished, {} jobs released",
        report.finished, report.released
    );
    Ok(())
}
