//! The text of the statements.
//!
//! A statement is a file in `sql/`. What several have in common is in `sql/parts/`, and is inserted
//! into their slots, such as `{range}`, at compile time.
//!
//! A call without keys is one statement, which commits itself.

/// Returns the text of a file in `sql/`, optionally with its slots filled.
macro_rules! sql {
    ($name:literal) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/src/sql/", $name, ".sql"))
    };
    ($name:literal $(, $slot:ident = $value:expr)+) => {{
        const SLOTS: &[(&str, &str)] = &[$((concat!("{", stringify!($slot), "}"), $value)),+];
        const BYTES: [u8; fill(sql!($name), SLOTS, &mut [])] = {
            let mut bytes = [0; _];
            fill(sql!($name), SLOTS, &mut bytes);
            bytes
        };
        match str::from_utf8(&BYTES) {
            Ok(text) => text,
            Err(_) => panic!("the parts are UTF-8"),
        }
    }};
}

const ANY_PRIORITY: &str = "BETWEEN to_timestamp($2) AND statement_timestamp()";
const TAKE_KEY: &str = sql!("parts/take_key", first_of_key = sql!("parts/first_of_key"));
const SIZE: &str = ", octet_length(body) AS size";
pub(crate) const CLAIM: &str = sql!(
    "claim",
    range = ANY_PRIORITY,
    take_key = TAKE_KEY,
    size = "",
    chosen = "ready",
    next = sql!("parts/next_after_claim")
);
pub(crate) const CLAIM_WITHIN_SIZE: &str = sql!(
    "claim",
    range = ANY_PRIORITY,
    take_key = TAKE_KEY,
    size = SIZE,
    chosen = sql!("parts/within_size", bytes = "$6"),
    next = "NULL::float8"
);
pub(crate) const CLAIM_PRIORITY: &str = sql!(
    "claim",
    range = sql!("parts/priority_range"),
    take_key = "",
    size = SIZE,
    chosen = sql!("parts/within_size", bytes = "$7"),
    next = "NULL::float8"
);
pub(crate) const STANDING: &str = sql!("standing", first_of_key = sql!("parts/first_of_key"));
pub(crate) const TAKE_KEYS: &str = sql!("take_keys", first_of_key = sql!("parts/first_of_key"));

const LISTED_JOB: &str = sql!("parts/listed_job");
pub(crate) const PEEK: &str = sql!(
    "peek",
    page = sql!(
        "parts/page",
        unblocked = sql!("parts/unblocked", is_skipped = "false"),
        is_skipped = "false",
        is_blocked_skipped = "false"
    ),
    listed_job = LISTED_JOB
);
pub(crate) const PEEK_AMONG: &str = sql!("peek_among", listed_job = LISTED_JOB);
const LACKS_TEXT: &str = sql!("parts/lacks_text");
const COMPARED: &str = sql!("parts/unblocked", is_skipped = LACKS_TEXT);
pub(crate) const SKIP_WINDOW: &str = sql!("skip_window", unblocked = COMPARED);
pub(crate) const PEEK_CONTAINING: &str = sql!(
    "peek_containing",
    page = sql!(
        "parts/page",
        unblocked = COMPARED,
        is_skipped = LACKS_TEXT,
        is_blocked_skipped = sql!("parts/blocked_lacks_text", lacks_text = LACKS_TEXT)
    ),
    listed_job = LISTED_JOB
);

const HOLDER: &str = sql!("parts/holder");
pub(crate) const KEY_HOLDERS: &str = sql!("key_holders", holder = HOLDER, pin = "");
pub(crate) const PIN_HOLDERS: &str = sql!(
    "key_holders",
    holder = HOLDER,
    pin = sql!("parts/pin_holder", holder = HOLDER)
);
pub(crate) const TRY_KEYS: &str =
    sql!("try_keys", holder = HOLDER, try_key = sql!("parts/try_key"));
pub(crate) const PUSH_IF_FREE: &str = sql!("push_if_free", try_key = sql!("parts/try_key"));

pub(crate) const PUSH_UNIQUE: &str = sql!("push_unique", number = "", seq = "", order = "");
/// Numbers the jobs in the order of the call, and inserts them in the order of their keys. So two
/// calls cannot deadlock.
pub(crate) const PUSH_BY_KEY: &str = sql!(
    "push_unique",
    number = sql!("parts/next_number", sequence = sql!("parts/sequence")),
    seq = "seq,",
    order = r#"queue COLLATE "C", unique_key COLLATE "C","#
);
pub(crate) const MAY_NUMBER: &str = sql!("may_number", sequence = sql!("parts/sequence"));

const NEW_PRIORITY: &str = sql!("parts/new_priority");
pub(crate) const RAISE: &str = sql!("raise", new_priority = NEW_PRIORITY, only = "");
pub(crate) const RAISE_UNCOMMITTED: &str = sql!(
    "raise",
    new_priority = NEW_PRIORITY,
    only = sql!("parts/uncommitted")
);
pub(crate) const MOVE_TO_FRONT: &str = sql!("move_to_front");
pub(crate) const SET_PRIORITY: &str = sql!("set_priority", new_priority = NEW_PRIORITY);

const HELD_LEASES: &str = sql!("parts/held_leases");
pub(crate) const ACK: &str = sql!("ack", held_leases = HELD_LEASES);
pub(crate) const ACK_ORDERED: &str = sql!("ack_ordered", held_leases = HELD_LEASES);
pub(crate) const EXTEND: &str = sql!("extend", held_leases = HELD_LEASES);
pub(crate) const RESTART: &str = sql!("restart", held_leases = HELD_LEASES);
pub(crate) const SETTLE: &str = sql!(
    "settle",
    end_leases = sql!("parts/end_leases", leave_group = "")
);
pub(crate) const SETTLE_GROUPS: &str = sql!(
    "settle_groups",
    end_leases = sql!("parts/end_leases", leave_group = sql!("parts/leave_group"))
);

const FREE_HOLDS: &str = sql!("parts/free_holds");
pub(crate) const REMOVE_JOB: &str = sql!("remove_job", free_holds = FREE_HOLDS);
pub(crate) const REMOVE_JOBS: &str = sql!("remove_jobs", free_holds = FREE_HOLDS);
pub(crate) const REMOVE_JOB_IN: &str = sql!("remove_job_in", free_holds = FREE_HOLDS);
pub(crate) const REMOVE_JOB_KEEPING_HOLD: &str =
    sql!("remove_job", free_holds = "freed AS (SELECT)");
pub(crate) const PURGE: &str = sql!(
    "purge",
    purgeable = sql!("parts/purgeable"),
    free_holds = FREE_HOLDS
);
pub(crate) const EXPORT_REMOVE: &str = sql!("export_remove", free_holds = FREE_HOLDS);

pub(crate) const SORT: &str = sql!("sort", priority = PRIORITY, has_priority = HAS_PRIORITY);
pub(crate) const JOIN_CLAIMED: &str = sql!("join_claimed", has_group = HAS_GROUP);
pub(crate) const PRIORITY_INDEX: &str = sql!("parts/priority_index", has_priority = HAS_PRIORITY);

pub(crate) const ADVANCE_SEQUENCES: &str = sql!("sequences", may_advance = "true");
pub(crate) const CHECK_SEQUENCES: &str = sql!("sequences", may_advance = "false");

const RUN_HEAD: &str = sql!("parts/run_head");
pub(crate) const RUNS: &str = sql!("runs", head = RUN_HEAD);
pub(crate) const RUNS_WITH_TAG: &str = sql!("runs_with_tag", head = RUN_HEAD);
pub(crate) const RUNS_OF_JOBS: &str = sql!("runs_of_jobs", head = RUN_HEAD);
/// `list_runs` fills the slots `{column}` and `{condition}` for each call.
pub(crate) const RUNS_WITH: &str = sql!("runs_with", head = RUN_HEAD);

// How statements read the route of a job. `goqueue_core::job::Route` describes its bytes.
/// The letter of the priority, if [`HAS_PRIORITY`] holds.
const PRIORITY: &str = "substring(body FROM 11 FOR 1)";
/// Whether the priority is high or low. The server only uses the index of priorities for exactly
/// this condition.
const HAS_PRIORITY: &str = r#"substring(body FOR 11) IN ('{"route":"h', '{"route":"l')"#;
const HAS_GROUP: &str =
    r#"substring(body FOR 10) = '{"route":"' AND substring(body FROM 12 FOR 1) <> '"'"#;

/// Writes `text` to `out`, as far as it fits, with each slot replaced by its value. Returns the
/// whole length.
///
/// This runs at compile time, where function calls are slow. So most bytes are copied without a
/// call.
const fn fill(text: &str, slots: &[(&str, &str)], out: &mut [u8]) -> usize {
    let mut text: &[u8] = text.as_bytes();
    let mut value: &[u8] = &[];
    let room = out.len();
    let mut length = 0;

    loop {
        if let ([], [b'{', ..]) = (value, text)
            && let Some(found) = slot_at(text, slots)
        {
            (value, text) = found;
            continue;
        }

        let byte = match (value, text) {
            ([byte, rest @ ..], _) => {
                value = rest;
                *byte
            }
            (_, [byte, rest @ ..]) => {
                text = rest;
                *byte
            }
            ([], []) => return length,
        };

        if length < room {
            out[length] = byte;
        }
        length += 1;
    }
}

/// Returns the value of the slot at the start of `text`, and the text after that slot.
const fn slot_at<'a>(
    text: &'a [u8],
    mut slots: &[(&str, &'a str)],
) -> Option<(&'a [u8], &'a [u8])> {
    while let [(slot, value), others @ ..] = slots {
        if let Some(after) = strip_prefix(text, slot.as_bytes()) {
            return Some((value.as_bytes(), after));
        }
        slots = others;
    }
    None
}

/// Like `strip_prefix` of the standard library, which is not `const`.
const fn strip_prefix<'a>(text: &'a [u8], prefix: &[u8]) -> Option<&'a [u8]> {
    match (text, prefix) {
        (_, []) => Some(text),
        ([a, text @ ..], [b, prefix @ ..]) if *a == *b => strip_prefix(text, prefix),
        _ => None,
    }
}
