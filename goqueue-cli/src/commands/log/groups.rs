//! Lists and deletes consumer groups.

use goqueue::log::LogAdmin;

use super::{json, note_unknown};
use crate::{
    args::log::{GroupDelete, GroupList},
    backend::Guess,
    confirm::confirm,
    failure::{Failure, Result},
    output::{
        self,
        human::{age, count},
        json::millis,
        table::Table,
    },
};

pub(super) async fn list(admin: &LogAdmin, args: &GroupList) -> Result {
    let groups = admin.groups(&args.topic).await?;
    if args.output.json {
        let lines = groups.iter().map(|(group, sum)| json::GroupLine {
            group: group.to_string(),
            lag: sum.lag,
            partitions: sum.partitions,
            age_ms: millis(sum.age),
        });
        return output::json(&json::Groups {
            topic: args.topic.to_string(),
            groups: lines.collect(),
        });
    }

    if groups.is_empty() {
        note_unknown(admin, &args.topic, Guess::Nearest).await?;
        say!("note: no group reads topic `{}`", args.topic);
    }

    let mut table = Table::new(&["GROUP", ">LAG", ">PARTITIONS BEHIND", ">OLDEST"]);
    for (group, sum) in &groups {
        let oldest = if sum.lag > 0 {
            age(sum.age)
        } else {
            "-".into()
        };
        table.plain_row(&[
            group.as_str(),
            &count(sum.lag),
            &count(sum.partitions),
            &oldest,
        ]);
    }

    table.print()
}

pub(super) async fn delete(admin: &LogAdmin, args: &GroupDelete) -> Result {
    let topic = &args.topic;
    let group = &args.group;
    let what = format!(
        "this deletes group `{group}` of topic `{topic}`; messages that it has not read are no longer kept for it"
    );
    confirm(&what, args.confirm.yes)?;

    if !admin.delete_group(topic, group).await? {
        let failure = Failure::new(format!("group `{group}` does not read topic `{topic}`"));
        return Err(failure.help(format!(
            "`goqueue log groups list {topic}` lists the groups"
        )));
    }

    if args.output.json {
        return output::json(&json::Done {
            topic: topic.to_string(),
            done: 1,
            interrupted: false,
        });
    }
    output::text(&format!("deleted group `{group}` of topic `{topic}`\n"))
}
