//! The offsets of consumer groups: `goqueue log lag`, `offsets`, `replay` and `run-now`.

use goqueue::log::{
    GroupName, LogAdmin, PartitionKey, TopicName,
    store::{GroupOffsets, GroupPartition},
};

use super::{json, note_unknown};
use crate::{
    args::log::{OfGroup, Replay, Reset, RunNow},
    backend::Guess,
    confirm::confirm,
    failure::{Failure, Result},
    output::{
        self,
        human::{count, counted},
        table::{Look, Table},
    },
};

/// Returns the offsets of each group in each partition, with the number of unacked messages.
async fn rows(admin: &LogAdmin, args: &OfGroup) -> Result<Vec<(GroupOffsets, u64)>> {
    let rows = admin.lag(&args.topic, args.group.as_ref()).await?;
    if rows.is_empty() && !args.output.json {
        note_unknown(admin, &args.topic, Guess::Nearest).await?;
        match &args.group {
            Some(group) => say!("note: group `{group}` does not read topic `{}`", args.topic),
            None => say!("note: no group reads topic `{}`", args.topic),
        }
    }

    let mut lags = Vec::new();
    for own in rows.chunk_by(|a, b| a.group == b.group) {
        let offsets = Vec::from_iter(own.iter().map(|row| row.offsets.clone()));
        lags.extend(admin.unacked(&args.topic, &own[0].group, &offsets).await?);
    }

    Ok(rows
        .into_iter()
        .zip(lags.iter().map(|lag| lag.lag))
        .collect())
}

fn in_json(args: &OfGroup, rows: &[(GroupOffsets, u64)]) -> Result {
    let line = |(GroupOffsets { group, offsets }, lag): &(GroupOffsets, u64)| json::OffsetLine {
        group: group.to_string(),
        partition: offsets.partition.to_string(),
        acked: offsets.watermark,
        read: offsets.cursor,
        latest: offsets.head,
        collected: offsets.tail,
        lag: *lag,
    };

    output::json(&json::Offsets {
        topic: args.topic.to_string(),
        offsets: rows.iter().map(line).collect(),
    })
}

pub(super) async fn lag(admin: &LogAdmin, args: &OfGroup) -> Result {
    let rows = rows(admin, args).await?;
    if args.output.json {
        return in_json(args, &rows);
    }

    let mut table = Table::new(&["GROUP", "PARTITION", ">ACKED", ">LATEST", ">LAG"]);
    for (GroupOffsets { group, offsets }, lag) in rows {
        let look = if lag > 0 { Look::Bad } else { Look::Plain };
        table.row(&[
            (group.as_str(), Look::Plain),
            (offsets.partition.as_str(), Look::Plain),
            (&offsets.watermark.to_string(), Look::Plain),
            (&offsets.head.to_string(), Look::Plain),
            (&count(lag), look),
        ]);
    }

    table.print()
}

pub(super) async fn list(admin: &LogAdmin, args: &OfGroup) -> Result {
    let rows = rows(admin, args).await?;
    if args.output.json {
        return in_json(args, &rows);
    }

    let mut table = Table::new(&[
        "GROUP",
        "PARTITION",
        ">COLLECTED",
        ">ACKED",
        ">READ",
        ">LATEST",
    ]);
    for (GroupOffsets { group, offsets }, _) in &rows {
        table.plain_row(&[
            group.as_str(),
            offsets.partition.as_str(),
            &offsets.tail.to_string(),
            &offsets.watermark.to_string(),
            &offsets.cursor.to_string(),
            &offsets.head.to_string(),
        ]);
    }

    table.print()
}

pub(super) async fn reset(admin: &LogAdmin, args: &Reset) -> Result {
    let topic = &args.topic;
    let group = &args.group;

    let mut done = 0;
    let mut gone = 0;
    let partitions: Vec<PartitionKey> = match &args.partition {
        Some(partition) => vec![partition.clone()],
        None => {
            let mut rows = admin.lag(topic, Some(group)).await?;
            // A partition without messages has only one possible offset.
            for empty in rows.extract_if(.., |row| row.offsets.tail == row.offsets.head) {
                done += 1;
                gone += empty.offsets.tail.saturating_sub(args.to);
            }
            rows.into_iter().map(|row| row.offsets.partition).collect()
        }
    };
    if partitions.is_empty() && done == 0 {
        note_unknown(admin, topic, Guess::Nothing).await?;
        return Err(not_read(topic, group, None));
    }

    let how_many = counted(done + partitions.len() as u64, "partition");
    let what = format!(
        "this resets group `{group}` to offset {} on {how_many} of topic `{topic}`, and delivers later \
         messages again",
        args.to
    );
    confirm(&what, args.confirm.yes)?;

    // If the output is closed, the other partitions are reset nevertheless.
    let mut printed = Ok(());
    for partition in partitions {
        let at = GroupPartition {
            topic: topic.clone(),
            group: group.clone(),
            partition,
        };
        let set = admin.reset_offset(&at, args.to).await?;
        let Some(set) = set else {
            return Err(not_read(topic, group, Some(&at.partition)));
        };

        done += 1;
        gone += set.saturating_sub(args.to);
        if !args.output.json {
            let partition = output::human::plain(at.partition.as_str());
            let line = format!("{partition}: reset to offset {set}\n");
            printed = printed.and_then(|()| output::text(&line));
        }
    }

    if args.output.json {
        let topic = topic.to_string();
        let interrupted = false;
        let done = json::Done {
            topic,
            done,
            interrupted,
        };
        return output::json(&json::Reset { done, gone });
    }

    if gone > 0 {
        say!(
            "warning: the log has removed {} after offset {}, which cannot be delivered again; \
             `goqueue log keep {topic} 1d` keeps acked messages from now on",
            counted(gone, "message"),
            args.to
        );
    }
    printed
}

/// Fails if a group has never subscribed to a topic.
async fn check_group(admin: &LogAdmin, topic: &TopicName, group: &GroupName) -> Result {
    let groups = admin.groups(topic).await?;
    if groups.iter().any(|(known, _)| known == group) {
        return Ok(());
    }

    note_unknown(admin, topic, Guess::Nothing).await?;
    Err(not_read(topic, group, None))
}

pub(super) async fn run_now(admin: &LogAdmin, args: &RunNow) -> Result {
    let topic = &args.topic;
    let group = &args.group;
    check_group(admin, topic, group).await?;

    let done = admin.retry_now(topic, group).await?;
    if args.output.json {
        return output::json(&json::Done {
            topic: topic.to_string(),
            done,
            interrupted: false,
        });
    }

    let messages = counted(done, "failed message");
    output::text(&format!("made {messages} of group `{group}` due now\n"))
}

pub(super) async fn replay(admin: &LogAdmin, args: &Replay) -> Result {
    let topic = &args.topic;
    let group = &args.group;
    check_group(admin, topic, group).await?;

    let since = humantime::format_rfc3339_seconds(args.since);
    let age = args.since.elapsed();
    if !args.confirm.yes {
        let messages = admin.count_replay(topic, group, args.since).await?;
        let what = format!(
            "this delivers {} of topic `{topic}` since {since} to group `{group}` again",
            counted(messages, "message")
        );
        confirm(&what, false)?;
    }

    let done = admin.replay_since(topic, group, args.since).await?;
    match age {
        Err(_) => say!("warning: {since} is in the future"),
        Ok(age) if admin.keep_acked(topic).await?.as_secs() < age.as_secs() => say!(
            "warning: the topic does not keep acked messages for that long, so some may be gone; \
             `goqueue log keep {topic} DURATION` keeps them longer from now on"
        ),
        Ok(_) => {}
    }

    if args.output.json {
        return output::json(&json::Done {
            topic: topic.to_string(),
            done,
            interrupted: false,
        });
    }
    output::text(&format!(
        "group `{group}` gets {} again\n",
        counted(done, "message")
    ))
}

fn not_read(topic: &TopicName, group: &GroupName, partition: Option<&PartitionKey>) -> Failure {
    let of = partition.map_or_else(String::new, |partition| {
        format!("partition `{partition}` of ")
    });
    let advice =
        format!("`goqueue log offsets list {topic}` lists the groups and their partitions");
    Failure::new(format!("group `{group}` does not read {of}topic `{topic}`")).help(advice)
}
