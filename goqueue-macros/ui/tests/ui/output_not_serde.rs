use goqueue::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Job)]
#[job(output = std::fs::File, register = false)]
struct Open;

fn main() {}
