//! Checks that the service is reachable and accepts the credentials.

use std::time::Duration;

use aws_sdk_sqs::Client;
use goqueue_core::{Error, driver::Finding};
use tokio::time::Instant;
use url::Url;

use crate::{
    config::Settings,
    connection::ping,
    error::{Fault, Meaning},
};

const CHECK: &str = Finding::REACHABLE;

/// Substrings of errors, each with the fix. The first match applies. `REGION`, `ROLE` and
/// `ADDRESS` are replaced.
const FIXES: [(&[&str], &str); 9] = [
    (
        &[
            "RequestTimeTooSkewed",
            "Signature expired",
            "Signature not yet current",
        ],
        "synchronize the clock of this host with NTP: the service rejects signatures that are more \
         than five minutes off",
    ),
    (
        &["the credential provider was not enabled"],
        "set `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`, `sqs.profile`, or `sqs.access_key_id` \
         and `sqs.secret_access_key`, or assign a role to the host; `aws sts get-caller-identity` \
         shows the credentials in use",
    ),
    (
        &["ExpiredToken", "RequestExpired"],
        "fetch new temporary credentials: the current ones have expired",
    ),
    (
        &["Credential should be scoped to"],
        "correct the region in the URL: `REGION` does not match the endpoint",
    ),
    (
        &["SignatureDoesNotMatch", "InvalidSignature"],
        "correct the secret (`sqs.secret_access_key`, `AWS_SECRET_ACCESS_KEY` or the profile's): it \
         does not match the key id; percent-encode special characters in the URL",
    ),
    (
        &[
            "InvalidClientTokenId",
            "UnrecognizedClient",
            "InvalidAccessKeyId",
            "MissingAuthenticationToken",
            "InvalidSecurity",
        ],
        "correct the key id (`sqs.access_key_id`, `AWS_ACCESS_KEY_ID` or the profile's), and the \
         session token of temporary credentials: the service does not recognize them",
    ),
    (
        &["OptInRequired"],
        "enable the region `REGION` for the account",
    ),
    (
        &["while loading credentials"],
        "allow the credentials to assume `ROLE`: grant them `sts:AssumeRole`, and add them to the \
         role's trust policy; test it with `aws sts assume-role --role-arn ROLE --role-session-name \
         test`",
    ),
    (
        &["credential"],
        "check the credentials with `aws sts get-caller-identity`",
    ),
];

/// Measures the latency. Returns the problem if the service cannot be used.
pub(super) async fn check(
    client: &Client,
    settings: &Settings,
    region: &str,
) -> Result<Finding, Finding> {
    let endpoint = settings.table.endpoint.as_deref().map(without_secrets);
    let name = match &endpoint {
        Some(endpoint) => format!("{region} at {endpoint}"),
        None => region.to_owned(),
    };
    let address = endpoint.unwrap_or_else(|| format!("https://sqs.{region}.amazonaws.com"));

    // The first call loads the credentials and connects, with retries. The SDK corrects a wrong
    // clock only in a retry, which would hide that problem.
    let mut began = Instant::now();
    let mut result = ping(client, "connect", true).await;
    let is_connected = result.is_ok();
    if is_connected {
        began = Instant::now();
        result = ping(client, "connect", false).await;
    }
    if is_connected && result.as_ref().is_err_and(Fault::is_transient) {
        began = Instant::now();
        result = ping(client, "connect", true).await;
    }

    let took = began.elapsed();
    if let Err(fault) = result {
        let role = settings.table.role_arn.as_deref();
        let fix = fix(&fault, role)
            .replace("ADDRESS", &address)
            .replace("REGION", region);

        // The SDK lists each credential source on its own line.
        let text = Error::from(fault).to_string();
        let lines: Vec<_> = text.lines().map(str::trim).collect();
        return Err(Finding::problem(
            CHECK,
            format!("{name}: {}", lines.join("; ")),
            fix,
        ));
    }

    Ok(latency(&name, took, settings.table.response_timeout))
}

fn latency(name: &str, took: Duration, timeout: Duration) -> Finding {
    let found = format!("{name} responded in {took:.1?}");
    if took < timeout / 5 {
        return Finding::good(CHECK, found);
    }

    let fix = "use a closer region, check the network, or raise `sqs.response_timeout`";
    Finding::warning(
        CHECK,
        format!("{found}; `sqs.response_timeout` is {timeout:?}"),
        fix,
    )
}

fn fix(fault: &Fault, role: Option<&str>) -> String {
    let is_about = |parts: &[&str]| parts.iter().any(|part| fault.text().contains(part));
    let mut fixes = FIXES.iter().filter(|(parts, _)| is_about(parts));
    // Skip the advice about roles if none is configured: loading the credentials has then failed
    // for another reason.
    if let Some((_, fix)) = fixes.find(|(_, fix)| role.is_some() || !fix.contains("ROLE")) {
        return fix.replace("ROLE", role.unwrap_or_default());
    }

    let fix = match fault.meaning {
        Meaning::Unknown => {
            "check that `ADDRESS` is reachable from this host (`curl -sS ADDRESS`), and that the \
             region and `sqs.endpoint` are correct"
        }
        Meaning::Refused => {
            "wait a moment and run the check again: the service is throttling calls"
        }
        _ => "check that `ADDRESS` is an SQS endpoint, and correct `sqs.endpoint`",
    };
    fix.to_owned()
}

/// Returns an endpoint without user, password and query.
pub(super) fn without_secrets(endpoint: &str) -> String {
    let Ok(mut url) = Url::parse(endpoint) else {
        return "the endpoint".into();
    };

    url.set_query(None);
    url.set_fragment(None);
    // These cannot fail, since the endpoint was checked to have a host.
    let _ = url.set_username("");
    let _ = url.set_password(None);

    url.as_str().trim_end_matches('/').to_owned()
}

#[cfg(test)]
mod tests {
    use goqueue_core::driver::FindingStatus;

    use super::*;

    #[test]
    fn each_error_has_its_own_fix() {
        const LOADING: &str = "an error occurred while loading credentials";

        for (text, role, start) in [
            (
                "UnrecognizedClientException: no",
                None,
                "correct the key id",
            ),
            ("SignatureDoesNotMatch: no", None, "correct the secret"),
            (
                "InvalidSignatureException: Signature expired: x",
                None,
                "synchronize the clock",
            ),
            (
                "SignatureDoesNotMatch: Credential should be scoped to a valid region",
                None,
                "correct the region in the URL",
            ),
            ("ExpiredTokenException: over", None, "fetch new temporary"),
            (
                "an error: the credential provider was not enabled",
                None,
                "set `AWS_ACCESS_KEY_ID` and",
            ),
            ("OptInRequired: no", None, "enable the region"),
            (
                LOADING,
                Some("arn:r"),
                "allow the credentials to assume `arn:r`",
            ),
            (LOADING, None, "check the credentials with"),
            // The credentials that assume the role may be wrong.
            (
                "while loading credentials: InvalidClientTokenId",
                Some("arn:r"),
                "correct the key id",
            ),
            (
                "unhandled error: <html>",
                None,
                "check that `ADDRESS` is an SQS endpoint",
            ),
        ] {
            let fix = fix(&Fault::new(Meaning::Permanent, "connect", text), role);
            assert!(fix.starts_with(start), "{text}: {fix}");
        }
    }

    #[test]
    fn a_slow_service_is_a_warning() {
        let of = |millis| latency("r", Duration::from_millis(millis), Duration::from_secs(5));
        assert_eq!(of(999).status, FindingStatus::Good);
        assert_eq!(of(1_000).status, FindingStatus::Warning);
    }

    #[test]
    fn secrets_of_an_endpoint_are_removed() {
        let endpoint = "https://user@h:1/path?token=x#y";
        assert_eq!(without_secrets(endpoint), "https://h:1/path");
    }
}
