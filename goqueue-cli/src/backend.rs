//! The configuration and the connection to the backend.

use goqueue::{
    Config, Queue, QueueName,
    driver::{self, Inspect},
};
use goqueue_report::{can_page, finished_config, state_config};

use crate::{
    args::Global,
    failure::{Failure, Result},
};

/// Loads the settings: the given file or else `goqueue.toml`, then the variables, then the command
/// line.
pub(crate) fn config(global: &Global) -> Result<Config> {
    let config = match (global.loaded.get(), &global.config) {
        (Some(loaded), _) => loaded.clone(),
        (None, Some(path)) => Config::load_file(path)?,
        (None, None) => Config::load()?,
    };
    global.loaded.get_or_init(|| config.clone());

    Ok(match &global.driver {
        Some(url) => config.with_driver(url.clone()),
        None => config,
    })
}

/// Returns the further backends, each with the setting that names it.
pub(crate) fn others(config: &Config) -> impl Iterator<Item = (&'static str, Config)> + use<> {
    let all = [
        ("state.url", state_config(config)),
        ("finished.url", finished_config(config)),
    ];
    all.into_iter()
        .filter_map(|(key, other)| Some((key, other?)))
}

/// Fails if connecting would create a database, as happens in the wrong directory. Prints a note
/// instead if the command may create the database, or if the backend is one of the [`others`].
pub(crate) fn check_exists(global: &Global, may_create: bool) -> Result {
    let config = config(global)?;
    let others = others(&config).map(|(_, other)| (other, true));

    for (config, may_create) in [(config, may_create)].into_iter().chain(others) {
        // Connecting reports invalid settings.
        let (Ok(()), Err(missing)) = (driver::check(&config), driver::check_exists(&config)) else {
            continue;
        };
        if !may_create {
            let help =
                "check the directory and the URL, or create the database with `goqueue migrate`";
            return Err(Failure::from(missing).help(help));
        }

        say!(
            "note: there is no database at `{}`; creating it",
            config.driver
        );
    }

    Ok(())
}

/// Lets a missing URL pass the library, since the command has an error of its own for that.
pub(crate) fn with_explicit_driver(config: Config) -> Config {
    if config.driver.expose() == "memory://" {
        return config.with_driver("memory://");
    }
    config
}

/// A backend that outlives this process.
pub(crate) struct Backend(Queue);

impl Backend {
    pub(crate) async fn connect(global: &Global) -> Result<Self> {
        let queue = Queue::connect(&with_explicit_driver(config(global)?)).await?;
        let capabilities = queue.capabilities();
        if !capabilities.durable {
            return Err(inside_one_process(capabilities.driver));
        }
        Ok(Self(queue))
    }

    pub(crate) fn queue(&self) -> &Queue {
        &self.0
    }

    pub(crate) fn inspect(&self) -> Result<&dyn Inspect> {
        let inspect = self.0.inspect().map_err(Failure::from);
        inspect.map_err(|failure| failure.instead("use the backend's own tools"))
    }

    /// Whether reading a page of dead letters costs only that page, and not a scan of all of them.
    pub(crate) fn can_page(&self) -> bool {
        can_page(&self.0)
    }

    /// Prints a note if the queue has never been used. It is only a hint, so there is none if the
    /// queues cannot be listed.
    pub(crate) async fn note_unknown(&self, queue: &QueueName, guess: Guess) {
        let Ok(inspect) = self.inspect() else { return };
        let Ok(known) = inspect.queues().await else {
            return;
        };

        let known: Vec<&str> = known.iter().map(QueueName::as_str).collect();
        note_unknown("queue", queue.as_str(), &known, guess, "goqueue queues");
    }

    /// Closes the connection. The command has ended by then, so an error changes nothing.
    pub(crate) async fn close(self) {
        let _ = self.0.close().await;
    }
}

/// The error for a driver that keeps its data in memory, where the command cannot read it.
pub(crate) fn inside_one_process(driver: &str) -> Failure {
    let message = format!(
        "driver `{driver}` keeps its data in process memory, which other processes cannot read"
    );
    Failure::new(message).help(
        "set a server as `driver` in goqueue.toml, as GOQUEUE_DRIVER, or with `--driver \
         redis://127.0.0.1:6379/0`; inside the process itself, use `Queue::inspect`",
    )
}

/// Whether a note suggests a similar name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Guess {
    Nearest,
    /// For commands that delete: a wrong suggestion would delete the wrong thing.
    Nothing,
}

/// Prints a note if a name is not among the known ones.
pub(crate) fn note_unknown(what: &str, name: &str, known: &[&str], guess: Guess, listed_by: &str) {
    if known.contains(&name) {
        return;
    }

    match nearest(name, known).filter(|_| guess == Guess::Nearest) {
        Some(nearest) => {
            say!("note: {what} `{name}` has never been used; did you mean `{nearest}`?");
        }
        None => say!("note: {what} `{name}` has never been used; `{listed_by}` lists all {what}s"),
    }
}

/// Returns the known name that is most like this one, if any is.
pub(crate) fn nearest<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    let likeness = |known: &&str| strsim::jaro_winkler(known, name);
    let similar = known.iter().copied().filter(|known| likeness(known) > 0.8);
    similar.max_by(|a, b| likeness(a).total_cmp(&likeness(b)))
}
