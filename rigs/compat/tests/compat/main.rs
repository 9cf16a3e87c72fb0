//! This version works with the data of every release, the settings and routes of the last one, and
//! jobs of other languages.

mod backups;
#[path = "../../../capture.rs"]
mod capture;
mod constructors;
mod encrypted_dumps;
mod enqueue_in;
mod other_languages;
mod routes;
mod settings;
mod stored_data;
mod waits;
