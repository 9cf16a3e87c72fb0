#![deny(deprecated)]

use goqueue::Job;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Job)]
#[job(name = "traced", register = false)]
struct OneName<T>(T);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "{variant}.account", register = false)]
enum AtTheStart {
    Close,
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "account.{variant}", register = false)]
struct NoEnum;

#[derive(Serialize, Deserialize, Job)]
#[job(name = "traced.{}", register = false)]
struct Empty<T>(T);

fn main() {}
