//! `goqueue config check`

use crate::{
    args::{Global, Output},
    backend,
    failure::{Failure, Result},
    output::{self, json, table::Table},
};

/// Prints the settings in force. Any invalid setting is an error.
pub(super) fn check(global: &Global, output: Output) -> Result {
    let config = backend::config(global)?;
    goqueue::driver::check(&config)?;
    for (key, other) in backend::others(&config) {
        goqueue::driver::check(&other).map_err(|error| Failure::from(error).of_backend(key))?;
    }

    // Checking the server's settings needs a `Queue`. The memory driver gives one without a
    // connection.
    let in_memory = config.without_other_backends().with_driver("memory://");
    let unconnected = goqueue::Queue::new(goqueue::memory::MemoryDriver::connect(&in_memory)?);
    goqueue::serve::Server::check(&unconnected)?;

    let mut settings = config.settings();
    if global.driver.is_some() {
        for setting in settings
            .iter_mut()
            .filter(|setting| setting.key == "driver")
        {
            setting.source = Some("--driver".into());
        }
    }

    if output.json {
        let line = |setting: goqueue::config::Setting| json::SettingLine {
            key: setting.key,
            value: setting.value,
            source: setting.source,
        };
        let settings = settings.into_iter().map(line).collect();
        return output::json(&json::Settings { settings });
    }

    let mut table = Table::new(&["KEY", "VALUE", "SET BY"]);
    for setting in &settings {
        let source = setting.source.as_deref().unwrap_or("-");
        table.plain_row(&[&setting.key, &setting.value, source]);
    }
    table.print()
}
