//! Lists the declared schedules and those that were set at run time in a single list.

use std::collections::BTreeMap;

use super::{Record, ScheduleInfo, record::DECLARED, renames, run_time, schedule_key};
use crate::{
    driver::{Page, PageRequest},
    error::{Result, capability},
    job::check_job_name,
    queue::Queue,
    store::{Pages, RecordKind, Store, Versioned},
};

/// The most schedules on a page.
const MAX_PAGE: usize = 1_000;

impl Queue {
    /// Returns all schedules, sorted by name: those that a worker has declared, and those that were
    /// [set at run time](Queue::set_schedule). Logs and leaves out those that this program cannot
    /// read. If there are many, use [`schedules_page`](Queue::schedules_page).
    ///
    /// # Errors
    /// [`Error::Unsupported`](crate::Error::Unsupported) if there is no store for them, or the
    /// error of the backend. The same applies to the other methods for schedules.
    pub async fn schedules(&self) -> Result<Vec<ScheduleInfo>> {
        let mut all = Vec::new();
        let mut pages = Pages::of(MAX_PAGE);
        while let Some(some) = pages.next(|page| self.schedules_page("", page)).await? {
            all.extend(some);
        }

        // Sort again, since pages order a renamed schedule by its first name.
        all.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(all)
    }

    /// Returns a page of the schedules whose name begins with `prefix`, sorted by name. A page has
    /// at most 1,000. Without a prefix, the schedule of a job type with
    /// [aliases](crate::Job::ALIASES) may be in the place of an alias.
    ///
    /// ```
    /// # use goqueue_core::{Queue, Result, driver::PageRequest};
    /// # async fn example(queue: Queue) -> Result<()> {
    /// let first = queue.schedules_page("digest:", PageRequest::first(100)).await?;
    /// if first.next.is_some() {
    ///     let second = queue.schedules_page("digest:", PageRequest { limit: 100, after: first.next }).await?;
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As for [`schedules`](Queue::schedules).
    pub async fn schedules_page(
        &self,
        prefix: &str,
        page: PageRequest,
    ) -> Result<Page<ScheduleInfo>> {
        let store = self.store(capability::SCHEDULES)?;
        let limit = page.limit.clamp(1, MAX_PAGE);
        if !prefix.is_empty() && check_job_name(prefix).is_err() {
            let items = Vec::new();
            let next = None;
            return Ok(Page { items, next });
        }

        let after = page.after.max(just_before(prefix));
        // Read one extra record, to know whether there is a next page. A declared schedule hides
        // one that was set with its name.
        let first = |kind| first_of(store, kind, prefix, after.clone(), limit + 1);
        let mut found = BTreeMap::new();
        let by_key = |(key, record): (String, Record)| (key.clone(), (key, record));
        found.extend(first(run_time::SCHEDULE).await?.into_iter().map(by_key));

        if prefix.is_empty() {
            found.extend(first(DECLARED).await?.into_iter().map(by_key));
        } else {
            // The record of a renamed schedule is not stored under the name that is searched.
            let is_meant = |name: &String| name.starts_with(prefix) && Some(name) > after.as_ref();
            let all = store.list_all::<Record>(DECLARED).await?.into_iter();
            for (key, Versioned { value: record, .. }) in all {
                let name = record.renamed_to.clone().unwrap_or_else(|| key.clone());
                if is_meant(&name) {
                    found.insert(name, (key, record));
                }
            }
        }

        let last = found.keys().nth(limit - 1);
        let next = last.filter(|_| found.len() > limit).cloned();

        let items = found.into_values().take(limit);
        let items =
            Vec::from_iter(items.map(|(name, record)| ScheduleInfo::new(self, name, &record)));
        Ok(Page { items, next })
    }

    /// Returns only the schedules that a worker has declared, sorted by name.
    ///
    /// # Errors
    /// As for [`schedules`](Queue::schedules).
    pub async fn declared_schedules(&self) -> Result<Vec<ScheduleInfo>> {
        let records = self
            .store(capability::SCHEDULES)?
            .list_all(DECLARED)
            .await?;
        let info =
            |(name, record): (_, Versioned<Record>)| ScheduleInfo::new(self, name, &record.value);

        let mut all = Vec::from_iter(records.into_iter().map(info));
        all.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(all)
    }

    /// Returns the schedule with this name, if there is one.
    ///
    /// # Errors
    /// As for [`schedules`](Queue::schedules), and [`Error::Record`](crate::Error::Record) if this
    /// program cannot read it.
    pub async fn schedule(&self, name: &str) -> Result<Option<ScheduleInfo>> {
        let found = self.schedule_record(name).await?;
        Ok(found.map(|(name, record)| ScheduleInfo::new(self, name, &record)))
    }

    /// Returns the record of a schedule, with the name under which it is stored.
    pub(super) async fn schedule_record(&self, name: &str) -> Result<Option<(String, Record)>> {
        let store = self.store(capability::SCHEDULES)?;
        if check_job_name(name).is_err() {
            return Ok(None);
        }

        let keys = [schedule_key(name), run_time::record_key(name)];
        let found = store.get_all::<Record>(&keys).await?;
        match found.into_iter().flatten().next() {
            Some(record) => Ok(Some((name.into(), record))),
            None => renames::find(store, name).await,
        }
    }
}

/// Returns a cursor for the names from `prefix` on. Names are ASCII, and all their characters sort
/// before `~`.
fn just_before(prefix: &str) -> Option<String> {
    let (last, start) = prefix.as_bytes().split_last()?;
    let start = String::from_utf8_lossy(start);
    Some(format!("{start}{}~", char::from(last - 1)))
}

/// Returns at least the first `count` records of a kind after a cursor, as far as they have the
/// prefix.
async fn first_of(
    store: Store<'_>,
    kind: RecordKind,
    prefix: &str,
    after: Option<String>,
    count: usize,
) -> Result<Vec<(String, Record)>> {
    let size = count.min(MAX_PAGE);
    let mut pages = after.map_or(Pages::of(size), |after| Pages::after(after, size));
    let mut found = Vec::new();

    while let Some(records) = pages.next(|page| store.list(kind, page)).await? {
        for (key, record) in records {
            if key.id.starts_with(prefix)
                && let Some(record) = Versioned::decode_or_warn(&key, &record)
            {
                found.push((key.id, record.value));
            }
        }

        if found.len() >= count || !pages.position().is_some_and(|id| id.starts_with(prefix)) {
            break;
        }
    }

    Ok(found)
}
