//! The service of `docs/src/real-service.md` on PostgreSQL.

use goqueue::postgres::{PostgresDriver as Driver, sqlx, sqlx::PgPool as Pool};
const INSERT_USER: &str = "INSERT INTO users (email) VALUES ($1)";

include!("service.rs");
