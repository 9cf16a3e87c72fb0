//! `goqueue log …`

use std::time::Duration;

use clap::{Args, Subcommand};
use goqueue::log::{GroupName, MessageId, PartitionKey, TopicName};

use super::{
    Confirm, Output, PageArgs,
    values::{duration, group, message_id, partition, topic},
};

pub(super) const EXAMPLES: &str = "Examples:
  goqueue log topics
  goqueue log lag orders
  goqueue log messages orders --partition customer-3
  goqueue log dead requeue orders --all";

#[derive(Debug, Subcommand)]
pub(crate) enum Log {
    /// List every topic
    #[command(after_help = "Examples:
  goqueue log topics
  goqueue log topics --json | jq -r '.topics[].topic'")]
    Topics(Output),
    Stats(Stats),
    Messages(Messages),
    Show(Show),
    Delete(Delete),
    Purge(Purge),
    Keep(Keep),
    Lag(OfGroup),
    /// List and delete the consumer groups of a topic
    #[command(
        subcommand,
        after_help = "Examples:
  goqueue log groups list orders
  goqueue log groups delete orders --group billing"
    )]
    Groups(Groups),
    /// List, requeue and purge the dead letters of a topic
    #[command(
        subcommand,
        after_help = "Examples:
  goqueue log dead list orders
  goqueue log dead requeue orders --all
  goqueue log dead purge orders --suffix .failed --yes"
    )]
    Dead(Dead),
    /// List and reset the offsets of a topic's groups
    #[command(
        subcommand,
        after_help = "Examples:
  goqueue log offsets list orders
  goqueue log offsets reset orders --group billing --all-partitions --to 0"
    )]
    Offsets(Offsets),
    /// List and release the leases on partitions
    #[command(
        subcommand,
        after_help = "Examples:
  goqueue log leases list --topic orders
  goqueue log leases stale --threshold 5m
  goqueue log leases release orders --group billing --partition customer-3"
    )]
    Leases(Leases),
}

/// Show the size of a topic, the lag of its groups, and the number of dead letters
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue log stats orders
  goqueue log stats orders --json")]
pub(crate) struct Stats {
    /// Name of the topic
    #[arg(value_parser = topic)]
    pub(crate) topic: TopicName,
    #[command(flatten)]
    pub(crate) suffix: Suffix,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// List the messages of a topic, by partition and offset
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue log messages orders
  goqueue log messages orders --partition customer-3 --limit 100
  goqueue log messages orders --json | jq '.messages[].payload'")]
pub(crate) struct Messages {
    /// Name of the topic
    #[arg(value_parser = topic)]
    pub(crate) topic: TopicName,
    /// Only messages of this partition
    #[arg(long, value_name = "KEY", value_parser = partition)]
    pub(crate) partition: Option<PartitionKey>,
    #[command(flatten)]
    pub(crate) page: PageArgs,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// Show a message in full: payload, metadata, and its state in each group
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue log show orders order-17/paid
  goqueue log show orders order-17/paid --json | jq '.messages[0].open'")]
pub(crate) struct Show {
    /// Name of the topic
    #[arg(value_parser = topic)]
    pub(crate) topic: TopicName,
    /// ID of the message
    #[arg(value_parser = message_id)]
    pub(crate) id: MessageId,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// Remove a message for all groups, whether they have read it or not
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue log delete orders order-17/paid
  goqueue log delete orders order-17/paid --partition customer-3 --yes")]
pub(crate) struct Delete {
    /// Name of the topic
    #[arg(value_parser = topic)]
    pub(crate) topic: TopicName,
    /// ID of the message
    #[arg(value_parser = message_id)]
    pub(crate) id: MessageId,
    /// The message's partition; needed if several partitions have a message with this ID
    #[arg(long, value_name = "KEY", value_parser = partition)]
    pub(crate) partition: Option<PartitionKey>,
    #[command(flatten)]
    pub(crate) confirm: Confirm,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// Remove all messages of a topic for all groups; groups and offsets are kept
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue log purge orders
  goqueue log purge orders --yes")]
pub(crate) struct Purge {
    /// Name of the topic
    #[arg(value_parser = topic)]
    pub(crate) topic: TopicName,
    #[command(flatten)]
    pub(crate) confirm: Confirm,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// Show or set how long a topic keeps messages after all groups have acked them
///
/// Kept messages can be delivered again with `goqueue log offsets reset`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue log keep orders
  goqueue log keep orders 7d
  goqueue log keep orders 0s --yes")]
pub(crate) struct Keep {
    /// Name of the topic
    #[arg(value_parser = topic)]
    pub(crate) topic: TopicName,
    /// The new time; a shorter one has to be confirmed
    #[arg(value_parser = duration)]
    pub(crate) duration: Option<Duration>,
    #[command(flatten)]
    pub(crate) confirm: Confirm,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Groups {
    List(GroupList),
    Delete(GroupDelete),
}

/// List the groups of a topic, each with its lag over all partitions
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue log groups list orders
  goqueue log groups list orders --json")]
pub(crate) struct GroupList {
    /// Name of the topic
    #[arg(value_parser = topic)]
    pub(crate) topic: TopicName,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// Delete a group that has no running subscriber, so that no message is kept for it
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue log groups delete orders --group billing
  goqueue log groups delete orders --group billing --yes")]
pub(crate) struct GroupDelete {
    /// Name of the topic
    #[arg(value_parser = topic)]
    pub(crate) topic: TopicName,
    /// Name of the group
    #[arg(long, value_parser = group)]
    pub(crate) group: GroupName,
    #[command(flatten)]
    pub(crate) confirm: Confirm,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// Show the lag of each group on each partition
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue log lag orders
  goqueue log lag orders --group billing --json")]
pub(crate) struct OfGroup {
    /// Name of the topic
    #[arg(value_parser = topic)]
    pub(crate) topic: TopicName,
    /// Only this group
    #[arg(long, value_parser = group)]
    pub(crate) group: Option<GroupName>,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, Args)]
pub(crate) struct Suffix {
    /// Suffix of the dead-letter topic
    #[arg(long, default_value = "_dlq")]
    pub(crate) suffix: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Dead {
    List(DeadList),
    Requeue(Requeue),
    Purge(DeadPurge),
}

/// List the dead letters of a topic
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue log dead list orders
  goqueue log dead list orders --suffix .failed --json")]
pub(crate) struct DeadList {
    /// Topic that the dead letters come from
    #[arg(value_parser = topic)]
    pub(crate) topic: TopicName,
    #[command(flatten)]
    pub(crate) suffix: Suffix,
    #[command(flatten)]
    pub(crate) page: PageArgs,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// Publish dead letters back to their topic, for the group that failed to process them
///
/// Safe to repeat: after an interruption, run it again to requeue the rest.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue log dead requeue orders 'order-17/paid@billing:1'
  goqueue log dead requeue orders --all")]
pub(crate) struct Requeue {
    /// Topic that the dead letters come from
    #[arg(value_parser = topic)]
    pub(crate) topic: TopicName,
    /// IDs of the dead letters, as shown by `dead list`
    #[arg(value_name = "ID", value_parser = message_id, conflicts_with = "all", required_unless_present = "all")]
    pub(crate) ids: Vec<MessageId>,
    /// All dead letters of the topic
    #[arg(long)]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) suffix: Suffix,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// Delete all dead letters of a topic permanently
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue log dead purge orders
  goqueue log dead purge orders --suffix .failed --yes")]
pub(crate) struct DeadPurge {
    /// Topic that the dead letters come from
    #[arg(value_parser = topic)]
    pub(crate) topic: TopicName,
    #[command(flatten)]
    pub(crate) suffix: Suffix,
    #[command(flatten)]
    pub(crate) confirm: Confirm,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Offsets {
    /// List the offsets of each group on each partition
    #[command(after_help = "Examples:
  goqueue log offsets list orders
  goqueue log offsets list orders --group billing --json")]
    List(OfGroup),
    Reset(Reset),
}

/// Reset the offset of a group: it continues with the next message
///
/// Open deliveries can no longer be acked, and messages after the new offset are delivered again. If the log does
/// not reach to the given offset, the nearest possible one is set.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue log offsets reset orders --group billing --partition customer-3 --to 0
  goqueue log offsets reset orders --group billing --all-partitions --to 0 --yes")]
pub(crate) struct Reset {
    /// Name of the topic
    #[arg(value_parser = topic)]
    pub(crate) topic: TopicName,
    /// Name of the group
    #[arg(long, value_parser = group)]
    pub(crate) group: GroupName,
    /// Only this partition
    #[arg(long, value_name = "KEY", value_parser = partition, conflicts_with = "all_partitions")]
    #[arg(required_unless_present = "all_partitions")]
    pub(crate) partition: Option<PartitionKey>,
    /// All partitions of the topic
    #[arg(long)]
    pub(crate) all_partitions: bool,
    /// Last offset that counts as acked; 0 starts from the beginning
    #[arg(long, value_name = "OFFSET")]
    pub(crate) to: u64,
    #[command(flatten)]
    pub(crate) confirm: Confirm,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Leases {
    List(LeaseList),
    Stale(Stale),
    Release(Release),
}

/// List the leases: which subscriber reads which partition
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue log leases list
  goqueue log leases list --topic orders --group billing --json")]
pub(crate) struct LeaseList {
    /// Only leases of this topic
    #[arg(long, value_parser = topic)]
    pub(crate) topic: Option<TopicName>,
    /// Only leases of this group
    #[arg(long, value_parser = group)]
    pub(crate) group: Option<GroupName>,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// List expired leases that no subscriber has taken over
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue log leases stale
  goqueue log leases stale --threshold 5m --json")]
pub(crate) struct Stale {
    /// Only leases that expired at least this long ago
    #[arg(long, default_value = "1m", value_parser = duration)]
    pub(crate) threshold: Duration,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// Release the lease on a partition, so that another subscriber of the group can take over
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue log leases release orders --group billing --partition customer-3
  goqueue log leases release orders --group billing --partition customer-3 --yes")]
pub(crate) struct Release {
    /// Name of the topic
    #[arg(value_parser = topic)]
    pub(crate) topic: TopicName,
    /// Name of the group
    #[arg(long, value_parser = group)]
    pub(crate) group: GroupName,
    /// Key of the partition
    #[arg(long, value_name = "KEY", value_parser = partition)]
    pub(crate) partition: PartitionKey,
    #[command(flatten)]
    pub(crate) confirm: Confirm,
    #[command(flatten)]
    pub(crate) output: Output,
}
