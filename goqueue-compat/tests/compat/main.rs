//! This version works with the data and the settings of every release.

mod settings;
mod stored_data;
