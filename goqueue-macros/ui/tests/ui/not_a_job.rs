use goqueue::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Ship;

fn enqueue(queue: Queue) {
    let _ = queue.enqueue(Ship);
}

fn main() {}
