use goqueue::{BoxError, Config, Job, Queue};

/// Needs no runtime around it, as in a script or a synchronous program.
pub fn enqueue_and_return(url: &str, job: impl Job) -> Result<(), BoxError> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build()?.block_on(async {
        let config = Config::load()?.with_driver(url);
        Queue::connect(&config).await?.enqueue(job).await?;
        Ok(())
    })
}
