use goqueue::Job;

#[derive(Job)]
#[job(priority = "urgent", group_concurrency = 0, group_rate = "10")]
struct Values;

#[derive(Job)]
#[job(group_rate = "10/s")]
struct WithoutGroup;

#[derive(Job)]
#[job(group = "1", ordering_key = "1")]
struct Ordered;

fn main() {}
