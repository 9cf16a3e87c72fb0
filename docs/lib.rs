//! Compiles and runs the code of the README and the guides, with `cargo test`.

#[cfg(doctest)]
mod guides {
    #[doc = include_str!("../README.md")]
    mod readme {}

    #[doc = include_str!("src/concepts.md")]
    mod concepts {}

    #[doc = include_str!("src/changing-a-job-type.md")]
    mod changing_a_job_type {}

    #[doc = include_str!("src/coming-from.md")]
    mod coming_from {}

    #[doc = include_str!("src/going-live.md")]
    mod going_live {}

    #[doc = include_str!("src/troubleshooting.md")]
    mod troubleshooting {}

    #[doc = include_str!("src/getting-started.md")]
    mod getting_started {}

    #[doc = include_str!("src/real-service.md")]
    mod real_service {}

    #[doc = include_str!("src/existing-applications.md")]
    mod existing_applications {}

    #[doc = include_str!("src/backends.md")]
    mod backends {}

    #[doc = include_str!("src/keys.md")]
    mod keys {}

    #[doc = include_str!("src/retries-and-dead-letters.md")]
    mod retries_and_dead_letters {}

    #[cfg(feature = "mysql")]
    #[doc = include_str!("src/transactional-enqueue.md")]
    mod transactional_enqueue {}

    #[cfg(feature = "mysql")]
    #[doc = include_str!("src/exactly-once.md")]
    mod exactly_once {}

    #[doc = include_str!("src/other-languages.md")]
    mod other_languages {}

    #[doc = include_str!("src/envelope.md")]
    mod envelope {}

    #[doc = include_str!("src/containers.md")]
    mod containers {}

    #[doc = include_str!("src/http-api.md")]
    mod http_api {}

    #[doc = include_str!("src/schedules.md")]
    mod schedules {}

    #[doc = include_str!("src/finished-jobs.md")]
    mod finished_jobs {}

    #[doc = include_str!("src/results.md")]
    mod results {}

    #[doc = include_str!("src/batches-and-workflows.md")]
    mod batches_and_workflows {}

    #[doc = include_str!("src/waits.md")]
    mod waits {}

    #[doc = include_str!("src/pausing-and-cancelling.md")]
    mod pausing_and_cancelling {}

    #[doc = include_str!("src/limits.md")]
    mod limits {}

    #[doc = include_str!("src/middleware.md")]
    mod middleware {}

    #[doc = include_str!("src/configuration.md")]
    mod configuration {}

    #[doc = include_str!("src/attributes-and-features.md")]
    mod attributes_and_features {}

    #[doc = include_str!("src/settings.md")]
    mod settings {}

    #[doc = include_str!("src/encryption.md")]
    mod encryption {}

    #[doc = include_str!("src/hosted-services.md")]
    mod hosted_services {}

    #[doc = include_str!("src/operating.md")]
    mod operating {}
    #[doc = include_str!("src/sizing.md")]
    mod sizing {}
    #[doc = include_str!("src/upgrading.md")]
    mod upgrading {}

    #[doc = include_str!("src/the-command.md")]
    mod the_command {}

    #[doc = include_str!("src/moving-jobs.md")]
    mod moving_jobs {}

    #[doc = include_str!("src/dashboard.md")]
    mod dashboard {}

    #[doc = include_str!("src/managing-jobs.md")]
    mod managing_jobs {}

    #[doc = include_str!("src/fixing-failing-jobs.md")]
    mod fixing_failing_jobs {}

    #[doc = include_str!("src/json-output.md")]
    mod json_output {}

    #[doc = include_str!("src/commands.md")]
    mod commands {}

    #[doc = include_str!("src/routes.md")]
    mod routes {}

    #[doc = include_str!("src/testing-your-jobs.md")]
    mod testing_your_jobs {}

    #[doc = include_str!("src/recipes.md")]
    mod recipes {}

    #[doc = include_str!("src/log.md")]
    mod log {}

    #[doc = include_str!("src/log-reference.md")]
    mod log_reference {}

    #[doc = include_str!("src/guarantees.md")]
    mod guarantees {}

    #[doc = include_str!("src/benchmarks.md")]
    mod benchmarks {}

    #[doc = include_str!("src/writing-a-driver.md")]
    mod writing_a_driver {}

    #[doc = include_str!("src/comparison.md")]
    mod comparison {}

    #[doc = include_str!("src/metrics.md")]
    mod metrics {}

    #[doc = include_str!("src/backups.md")]
    mod backups {}

    #[doc = include_str!("src/protocols.md")]
    mod protocols {}

    #[doc = include_str!("src/formats.md")]
    mod formats {}

    #[doc = include_str!("src/timeouts.md")]
    mod timeouts {}

    #[doc = include_str!("src/steps-in-production.md")]
    mod steps_in_production {}

    #[doc = include_str!("src/sql-clients.md")]
    mod sql_clients {}

    #[doc = include_str!("src/all-metrics.md")]
    mod all_metrics {}

    #[doc = include_str!("src/providers.md")]
    mod providers {}

    #[doc = include_str!("src/transactions.md")]
    mod transactions {}

    #[doc = include_str!("src/limit-rules.md")]
    mod limit_rules {}

    #[doc = include_str!("src/workers.md")]
    mod workers {}

    #[doc = include_str!("src/options.md")]
    mod options {}

    #[doc = include_str!("src/problems-and-warnings.md")]
    mod problems_and_warnings {}
}
