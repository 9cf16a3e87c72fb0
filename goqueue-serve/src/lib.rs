//! goqueue over HTTP: handlers in any language, an API, probes and metrics.
