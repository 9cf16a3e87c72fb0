//! The service of `docs/src/real-service.md` on MySQL.

use goqueue::mysql::{MysqlDriver as Driver, sqlx, sqlx::MySqlPool as Pool};
const INSERT_USER: &str = "INSERT INTO users (email) VALUES (?)";

include!("service.rs");
