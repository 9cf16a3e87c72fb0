//! Classification of service and connection errors.

use std::{error::Error as StdError, fmt::Write};

use aws_sdk_sqs::{
    config::http::HttpResponse,
    error::{ProvideErrorMetadata, SdkError},
    types::BatchResultErrorEntry,
};
use goqueue_core::Error;

use crate::{driver::NAME, permission::CallError};

/// The operation, as a verb for "failed to …".
pub(crate) type Operation = &'static str;

/// An error, and what it means for the call that returned it.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub(crate) meaning: Meaning,
    pub(crate) operation: Operation,
    text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Meaning {
    /// The receipt handle has expired.
    Gone,
    /// The queue does not exist.
    NoQueue,
    /// The service did not act; retry later.
    Refused,
    /// The queue has too many messages in flight to deliver more.
    OverLimit,
    /// The connection was lost, the call timed out, or the service had an internal error. It may
    /// have acted.
    Unknown,
    /// The credentials lack a permission.
    Denied,
    /// Not recoverable by a retry.
    Permanent,
}

/// Error codes of calls to retry: those that `aws_runtime` retries itself, and those of this
/// service.
const REFUSED: &[&str] = &[
    "Throttling",
    "ThrottlingException",
    "ThrottledException",
    "RequestThrottled",
    "RequestThrottledException",
    "TooManyRequestsException",
    "RequestLimitExceeded",
    "BandwidthLimitExceeded",
    "LimitExceededException",
    "SlowDown",
    "PriorRequestNotComplete",
    "TransactionInProgressException",
    "KmsThrottled",
    "KMS.ThrottlingException",
    "QueueDeletedRecently",
    "AWS.SimpleQueueService.QueueDeletedRecently",
    // The next call fetches new credentials.
    "ExpiredToken",
    "ExpiredTokenException",
    "RequestExpired",
];

const GONE: &[&str] = &[
    "ReceiptHandleIsInvalid",
    "MessageNotInflight",
    "AWS.SimpleQueueService.MessageNotInflight",
];

const NO_QUEUE: &[&str] = &[
    "QueueDoesNotExist",
    "AWS.SimpleQueueService.NonExistentQueue",
];

/// SQS also uses the code of a missing queue for one that the caller may not see. Only this part of
/// the message differs.
const NO_ACCESS: &str = "do not have access";

const DENIED: &[&str] = &[
    "AccessDenied",
    "AccessDeniedException",
    "KmsAccessDenied",
    "KMS.AccessDeniedException",
];

const INTERNAL: &[&str] = &[
    "InternalError",
    "InternalFailure",
    "ServiceUnavailable",
    "RequestTimeout",
    "RequestAborted",
];

/// How the SDK says that a source of credentials has failed. Not all of these errors have public
/// types.
const SOURCE_FAILED: &[&str] = &[
    "an error occurred while loading credentials",
    "credentials provider timed out",
    "identity resolver timed out",
];

/// The causes that make a failure in `SOURCE_FAILED` permanent.
const SOURCE_REFUSED: &[&str] = &[
    "AccessDenied",
    "InvalidClientTokenId",
    "InvalidIdentityToken",
    "IDPRejectedClaim",
    "SignatureDoesNotMatch",
    "ValidationError",
    "No such file",
    "Permission denied",
];

impl Fault {
    pub(crate) fn new(meaning: Meaning, operation: Operation, text: impl Into<String>) -> Self {
        Self {
            meaning,
            operation,
            text: text.into(),
        }
    }

    /// The fault of a whole call.
    pub(crate) fn of<E: CallError>(
        operation: Operation,
        error: &SdkError<E, HttpResponse>,
    ) -> Self {
        let code = error.code();
        let text = describe(error, code);
        let says = |parts: &[&str]| parts.iter().any(|part| text.contains(part));

        let meaning = match error {
            SdkError::ServiceError(answer) => {
                let status = answer.raw().status().as_u16();
                let message = answer.err().message().unwrap_or_default();
                meaning_of(code.unwrap_or_default(), message, status)
            }
            SdkError::ResponseError(answer) => match answer.raw().status().as_u16() {
                408 | 429 => Meaning::Unknown,
                // A proxy or another server that does not implement the protocol.
                400..=499 => Meaning::Permanent,
                _ => Meaning::Unknown,
            },
            SdkError::TimeoutError(_) => Meaning::Unknown,
            SdkError::DispatchFailure(_) if says(SOURCE_FAILED) && !says(SOURCE_REFUSED) => {
                Meaning::Unknown
            }
            // Not a network error: missing credentials, or an invalid request.
            SdkError::DispatchFailure(failure)
                if failure.is_user() || (failure.is_other() && failure.as_other().is_none()) =>
            {
                Meaning::Permanent
            }
            SdkError::DispatchFailure(_) => Meaning::Unknown,
            // The call was not sent because of an invalid setting.
            _ => Meaning::Permanent,
        };

        // Name the missing permission, except for errors of KMS, which already name the permission
        // on the key.
        if meaning == Meaning::Denied && !says(&["KmsAccessDenied", "KMS.", "kms:"]) {
            let code = code.unwrap_or_default();
            let message = without_request(error.message().unwrap_or_default());
            let text = format!("{code}: needs `{}`: {message}", E::PERMISSION);
            return Self::new(meaning, operation, text);
        }

        let advice = if says(&["enabled: sso", "enabled: credentials-process"]) {
            "; enable the feature `sqs-profiles` of goqueue"
        } else if says(&["SSO token", "sso/cache", "Session token not found"]) {
            "; run `aws sso login`"
        } else {
            ""
        };
        Self::new(meaning, operation, text + advice)
    }

    /// The fault of one entry in the response to a batch call.
    pub(crate) fn of_entry(operation: Operation, entry: &BatchResultErrorEntry) -> Self {
        let message = entry.message().unwrap_or("no reason given");
        let status = if entry.sender_fault() { 400 } else { 500 };
        let meaning = match meaning_of(entry.code(), message, status) {
            // The response confirms that this entry was not processed.
            Meaning::Unknown => Meaning::Refused,
            meaning => meaning,
        };
        Self::new(meaning, operation, format!("{}: {message}", entry.code()))
    }

    /// Adds the name of the queue if a permission on it is missing.
    pub(crate) fn on_queue(mut self, on_sqs: &str) -> Self {
        if self.meaning == Meaning::Denied {
            let _ = write!(self.text, " (queue `{on_sqs}`)");
        }
        self
    }

    /// Returns whether the queue is missing, or may be missing: SQS does not tell callers without
    /// access.
    pub(crate) fn may_lack_queue(&self) -> bool {
        self.meaning == Meaning::NoQueue || self.text.contains(NO_ACCESS)
    }

    pub(crate) fn is_transient(&self) -> bool {
        matches!(
            self.meaning,
            Meaning::Refused | Meaning::OverLimit | Meaning::Unknown
        )
    }

    /// Returns the error text, prefixed with the service's error code if there is one.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }
}

fn meaning_of(code: &str, message: &str, status: u16) -> Meaning {
    // Some codes carry a prefix or a namespace, and some implementations add a suffix.
    let code = code.rsplit(['#', ':']).next().unwrap_or(code);
    let is_of = |codes: &[&str]| {
        codes.contains(&code) || codes.contains(&code.strip_suffix("Exception").unwrap_or(code))
    };

    if is_of(GONE) || (is_of(&["InvalidParameterValue"]) && is_about_receipt(message)) {
        Meaning::Gone
    } else if is_of(NO_QUEUE) && !message.contains(NO_ACCESS) {
        Meaning::NoQueue
    } else if is_of(DENIED) || is_of(NO_QUEUE) {
        Meaning::Denied
    } else if is_of(&["OverLimit"]) {
        Meaning::OverLimit
    } else if is_of(REFUSED) || status == 429 {
        Meaning::Refused
    } else if status >= 500 || status == 408 || status == 200 || is_of(INTERNAL) {
        // An error with status 200 is a response that could not be parsed.
        Meaning::Unknown
    } else {
        Meaning::Permanent
    }
}

/// The service uses one code for expired receipt handles and for invalid parameters.
fn is_about_receipt(message: &str) -> bool {
    message.contains("ReceiptHandle")
        || message.contains("not available for visibility timeout change")
        || message.contains("Total VisibilityTimeout")
}

impl From<Fault> for Error {
    fn from(fault: Fault) -> Self {
        Self::Backend {
            driver: NAME,
            operation: fault.operation,
            transient: fault.is_transient(),
            source: fault.text.into(),
        }
    }
}

/// When a signature is wrong, the service repeats the request after this text, including the
/// session token.
const REPEATS_REQUEST: &str = "The Canonical String for this request";

/// Formats the error and its causes, without duplicates. The `Debug` form would contain the
/// request.
fn describe(error: &dyn StdError, code: Option<&str>) -> String {
    let mut text = code.map(|code| format!("{code}: ")).unwrap_or_default();
    let mut cause = Some(error);
    let mut last = String::new();

    while let Some(error) = cause {
        let message = without_request(&error.to_string()).to_owned();
        if message != last && !message.is_empty() {
            let separator = if last.is_empty() { "" } else { ": " };
            let _ = write!(text, "{separator}{message}");
            last = message;
        }
        cause = error.source();
    }

    text
}

fn without_request(message: &str) -> &str {
    let end = message.find(REPEATS_REQUEST).unwrap_or(message.len());
    message[..end].trim_end()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_repeated_by_the_service_is_not_shown() {
        let message = "The signature does not match.\n\nThe Canonical String for this request \
                       should have been\n'POST\n/\nx-amz-security-token:hunter2'";
        assert_eq!(without_request(message), "The signature does not match.");
        assert_eq!(without_request("short"), "short");
    }

    fn entry(code: &str, message: &str, is_senders: bool) -> Fault {
        let entry = BatchResultErrorEntry::builder()
            .id("0")
            .code(code)
            .message(message)
            .sender_fault(is_senders);
        Fault::of_entry("settle", &entry.build().unwrap())
    }

    #[test]
    fn codes_are_classified() {
        for (code, message, is_senders, meaning) in [
            ("ReceiptHandleIsInvalid", "", true, Meaning::Gone),
            (
                "InvalidParameterValue",
                "Value x for parameter ReceiptHandle is invalid",
                true,
                Meaning::Gone,
            ),
            (
                "InvalidParameterValueException",
                "Message does not exist or is not available for visibility timeout change.",
                false,
                Meaning::Gone,
            ),
            (
                "InvalidParameterValue",
                "Value 99999 for parameter DelaySeconds is invalid",
                true,
                Meaning::Permanent,
            ),
            (
                "AWS.SimpleQueueService.NonExistentQueue",
                "",
                true,
                Meaning::NoQueue,
            ),
            ("InternalError", "", false, Meaning::Refused),
            ("RequestThrottled", "", true, Meaning::Refused),
            ("AccessDeniedException", "", true, Meaning::Denied),
            ("InvalidMessageContents", "", true, Meaning::Permanent),
        ] {
            assert_eq!(
                entry(code, message, is_senders).meaning,
                meaning,
                "{code} {message}"
            );
        }
    }

    #[test]
    fn throttling_and_internal_errors_are_transient() {
        let is_transient =
            |code, is_senders| Error::from(entry(code, "m", is_senders)).is_transient();
        assert!(is_transient("RequestThrottled", true) && is_transient("InternalError", false));
        assert!(!is_transient("InvalidMessageContents", true));

        let error = Error::from(entry("InvalidMessageContents", "bad", true)).to_string();
        assert_eq!(
            error,
            "driver `sqs` failed to settle: InvalidMessageContents: bad"
        );
    }
}
