//! Finds the partitions that wait for a reader.
//!
//! A publisher writes only the partition's own row, so its cost does not depend on the groups.
//! Subscribers then *announce* the new head: they copy it to the row of each group. The index
//! `pending` lists the heads that are not announced, and for each group the partitions in which it
//! is behind. So no query reads a partition that its group has finished.

use std::{collections::HashMap, fmt::Write};

use goqueue_log::{
    GroupName, PartitionKey, TopicName,
    store::{Discovered, SubscriberId},
};

use super::{
    Inner,
    pages::{OWN, Scan, Stored, by_row, locked, row_id},
    sql::{self, Word, key, keys_or_null},
};
use crate::{
    error::Fault,
    row,
    sql::{BEGIN, COMMIT, Message as Text, joined, sql},
};

/// The most rows of groups per statement.
const ROWS_AT_ONCE: usize = 500;

impl Inner {
    pub(super) async fn discover(
        &self,
        topic: &TopicName,
        group: &GroupName,
        subscriber: &SubscriberId,
        limit: usize,
    ) -> Result<Option<Discovered>, Fault> {
        let Some(is_partial) = self.announce_next(topic, group).await? else {
            return Ok(None);
        };

        let mut text = Text::new();
        text.add(sql!(
            "log/across/waiting",
            self.prefix(),
            by_pending = self.by_pending(),
            topic = Word::from(topic),
            group = Word::from(group),
            instance = subscriber.instance,
            limit = limit
        ));
        let answers = self.ask(text).await?;

        let mut found = Discovered::default();
        found.waiting = answers[0]
            .rows
            .iter()
            .map(sql::partition)
            .collect::<Result<_, _>>()?;
        found.leased_by_others = row::get::<u32>(sql::only(&answers[1])?, "leases")? as usize;
        found.busy_at_others = row::get::<u32>(sql::only(&answers[1])?, "busy")? as usize;
        found.is_partial = is_partial;
        Ok(Some(found))
    }

    /// Announces one page of partitions. Returns whether there is another, or `None` if the group
    /// is not registered.
    async fn announce_next(
        &self,
        topic: &TopicName,
        group: &GroupName,
    ) -> Result<Option<bool>, Fault> {
        let mut scan = Scan::Announce(topic.clone());
        let mut text = Text::new();
        let known = self.put_is_known(&mut text, topic, group);
        let new = self.put_page(&mut text, topic, self.scans.position(&scan), 0);
        let answers = self.ask(text).await?;
        let Some(registration) = answers[known].rows.first() else {
            return Ok(None);
        };

        let is_new_group = row::get::<u64>(registration, "is_announced")? == 0;
        let page = if is_new_group {
            // A new group also needs the heads that were announced before it was registered.
            let since = row::get(registration, "since")?;
            scan = Scan::AnnounceAll(topic.clone(), group.clone(), since);
            let mut text = Text::new();
            self.put_page(&mut text, topic, self.scans.position(&scan), u64::MAX);
            Stored::page(&self.ask(text).await?[0])?
        } else {
            Stored::page(&answers[new])?
        };

        let is_done = page.is_empty()
            || self
                .shared
                .transact(|| self.announce(topic, group, is_new_group, &page))
                .await?;
        if is_new_group && !is_done {
            return Ok(Some(false));
        }

        let has_more = self.scans.advance(scan, &page);
        if is_new_group && !has_more {
            let mut text = Text::new();
            let none = PartitionKey::from_stored("");
            let registration = [(&none, row::get(registration, "since")?)];
            self.put_updates(&mut text, topic, Word::from(group), registration, |since| {
                format!("announced_offset = IF(since = {since}, 1, announced_offset)")
            });
            self.ask(text).await?;
        }

        Ok(Some(has_more))
    }

    /// Copies the heads in `page` to the rows of all groups. It skips locked rows, whose heads are
    /// announced again later. Returns `false` if a skipped row of `group` lacks a head that already
    /// counts as announced.
    async fn announce(
        &self,
        topic: &TopicName,
        group: &GroupName,
        is_new_group: bool,
        page: &[Stored],
    ) -> Result<bool, Fault> {
        let word = Word::from(topic);
        let mut session = self.session().await?;

        // The groups are read after the heads. So a group that is missing here is registered later,
        // and finds these heads by itself.
        let (groups, _, now) = self.topic_state(&mut session, topic).await?;
        let names = sql::names(&groups);
        let new = page.iter().filter(|stored| stored.announced < stored.head);
        // Groups get their rows from the first announcement.
        let known = page.iter().filter(|stored| stored.announced > 0);
        let partitions = keys_or_null(known.map(|stored| &stored.partition));

        let mut text = Text::of(BEGIN);
        let own = self.put_try_lock(
            &mut text,
            topic,
            OWN,
            &keys_or_null(new.map(|s| &s.partition)),
        );
        let mine = self.put_try_lock(&mut text, topic, &names, &partitions);
        let told = text.add(sql!(
            "log/across/stands",
            self.prefix(),
            topic = word,
            groups = names,
            partitions = partitions
        ));

        // A partition waits from when the first of its new messages was published.
        let firsts = page.iter().map(|stored| {
            let known = if is_new_group { 0 } else { stored.announced };
            let first = known.max(stored.tail) + 1;
            (&stored.partition, first, first)
        });
        let times = text.add(sql!(
            "log/messages/times",
            self.prefix(),
            topic = word,
            ranges = sql::ranges(firsts)
        ));

        let answers = session.open(text).await?;
        let mut published = HashMap::new();
        for found in &answers[times].rows {
            published.insert(
                sql::partition(found)?,
                row::get::<u64>(found, "published_at")?,
            );
        }
        let mine = locked(&answers[mine])?;
        let told = by_row(&answers[told], "announced_offset")?;
        let own = locked(&answers[own])?;

        let mut rows = Vec::new();
        let mut heads = Vec::new();
        let mut is_done = true;
        for stored in page {
            let mut is_announced = own.contains(&row_id("", &stored.partition));
            let since = published
                .get(&stored.partition)
                .map_or(now, |at| now.min(*at));

            for other in &groups {
                let id = row_id(other.as_str(), &stored.partition);
                match told.get(&id) {
                    Some(told) if *told >= stored.head => {}
                    Some(told) if !mine.contains(&id) => {
                        is_announced = false;
                        is_done &= other != group || *told >= stored.announced;
                    }
                    _ => rows.push((other, &stored.partition, stored.head, since)),
                }
            }

            if is_announced {
                heads.push((&stored.partition, stored.head));
            }
        }

        let mut text = Text::new();
        self.put_places(&mut text, topic, rows);
        self.put_updates(&mut text, topic, OWN, heads, |head| {
            format!("announced_offset = GREATEST(announced_offset, {head})")
        });
        text.add(COMMIT);
        session.finish(text).await?;

        Ok(is_done)
    }

    /// Adds statements that create or update the rows of groups. Each tuple has a group, a
    /// partition, its head, and the time since which the partition waits for a reader.
    pub(super) fn put_places(
        &self,
        text: &mut Text,
        topic: &TopicName,
        mut rows: Vec<(&GroupName, &PartitionKey, u64, u64)>,
    ) {
        let topic = Word::from(topic);
        // Always in the same order, to avoid deadlocks.
        rows.sort_unstable();
        for rows in rows.chunks(ROWS_AT_ONCE) {
            let rows = joined(rows, ",", |text, (group, partition, head, since)| {
                let group = Word::from(*group);
                let key = key(partition);
                write!(text, "({topic},{group},{key},0,0,{head},{since})")
            });
            text.add(sql!("log/offsets/announce", self.prefix(), rows = rows));
        }
    }
}
