fn run(worker: goqueue::Worker) {
    // Has the result of `tokio::signal::ctrl_c()`.
    let signal = std::future::ready(std::io::Result::Ok(()));
    let _ = worker.run_until(signal);
}

fn main() {}
