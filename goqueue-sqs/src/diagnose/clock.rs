//! Compares the local clock with the dates of the service's responses.

use std::{sync::Arc, time::Duration};

use aws_sdk_sqs::{
    Client,
    config::{
        ConfigBag, Intercept, RuntimeComponents,
        interceptors::BeforeDeserializationInterceptorContextRef,
    },
    error::BoxError,
    primitives::{DateTime, DateTimeFormat},
};
use goqueue_core::driver::Finding;
use parking_lot::Mutex;

use crate::clock::own;

const CHECK: &str = "clock offset";
/// Smaller offsets are ignored, since the dates have whole seconds.
const TOLERATED: Duration = Duration::from_secs(2);

/// Checks the offset of the local clock. The service rejects calls if it is above five minutes.
pub(super) async fn check(client: &Client) -> Finding {
    let date = LastDate::default();
    let call = client.list_queues().max_results(1).customize();

    let asked = own();
    // A refused call has a date as well.
    let _ = call.interceptor(date.clone()).send().await;

    let date = *date.0.lock();
    offset(date, asked, own())
}

/// Returns the finding for a date, given the local time before and after the call. All are in
/// milliseconds since the Unix epoch.
fn offset(date: Option<u64>, asked: u64, answered: u64) -> Finding {
    let Some(date) = date else {
        let fix = "check the clock of this host with `timedatectl`";
        return Finding::unknown(CHECK, "the response has no valid date", fix);
    };

    // The date has whole seconds, so the service's time may be up to 999 ms later.
    let behind = asked.saturating_sub(date.saturating_add(999));
    let ahead = date.saturating_sub(answered);
    let off = Duration::from_millis(behind.max(ahead));
    if off <= TOLERATED {
        return Finding::good(CHECK, "negligible");
    }

    let side = if behind > 0 { "behind" } else { "ahead of" };
    let found = format!("the service's clock is {off:?} {side} this machine's");
    let fix = "synchronize the clock of this host with NTP (`timedatectl set-ntp true`): the driver \
               uses the local clock until it has received a job";
    Finding::warning(CHECK, found, fix)
}

/// The date of the last response.
#[derive(Clone, Debug, Default)]
struct LastDate(Arc<Mutex<Option<u64>>>);

impl Intercept for LastDate {
    fn name(&self) -> &'static str {
        "LastDate"
    }

    fn read_before_deserialization(
        &self,
        context: &BeforeDeserializationInterceptorContextRef<'_>,
        _: &RuntimeComponents,
        _: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        *self.0.lock() = context.response().headers().get("date").and_then(millis_of);
        Ok(())
    }
}

fn millis_of(date: &str) -> Option<u64> {
    let date = DateTime::from_str(date, DateTimeFormat::HttpDate).ok()?;
    date.to_millis().ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use goqueue_core::driver::FindingStatus;

    use super::*;

    #[test]
    fn an_offset_is_found_beyond_the_precision_of_dates() {
        let date = millis_of("Sun, 06 Nov 1994 08:49:37 GMT");
        assert_eq!(date, Some(784_111_777_000));

        let date = date.unwrap();
        for (asked, answered, status, part) in [
            (
                date + 2_999,
                date + 3_500,
                FindingStatus::Good,
                "negligible",
            ),
            (
                date - 2_100,
                date - 2_000,
                FindingStatus::Good,
                "negligible",
            ),
            (
                date + 4_000,
                date + 4_500,
                FindingStatus::Warning,
                "3.001s behind this",
            ),
            (
                date - 4_000,
                date - 3_000,
                FindingStatus::Warning,
                "3s ahead of this",
            ),
        ] {
            let finding = offset(Some(date), asked, answered);
            assert!(
                finding.status == status && finding.found.contains(part),
                "{finding:?}"
            );
        }

        assert_eq!(offset(None, 0, 0).status, FindingStatus::Unknown);
    }
}
