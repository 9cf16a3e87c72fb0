//! The IAM policy of the README, enforced by action and resource.
//!
//! | rule | source |
//! | --- | --- |
//! | A batch call needs the action of its single form. | `AddPermission` in `aws-sdk-sqs` |
//! | `ListQueues` cannot be limited to some queues. | ruby-shoryuken/shoryuken#446 |
//! | A refused `GetQueueUrl` has the code of a missing queue. | spring-attic/spring-cloud-aws#417 |
//! | Other refusals may not name their action. | agorapulse/grails-aws-sdk#62 |

use serde_json::{Value, json};

use super::Response;

const README: &str = include_str!("../../../../README.md");
/// The start of the ARNs in the README.
const ACCOUNT: &str = "arn:aws:sqs:eu-west-1:123456789012:";

pub struct Policy {
    /// Pairs of an action and the pattern of its resource.
    allowed: Vec<(String, String)>,
    /// Pairs of an action and a part of the names of its queues.
    denied: Vec<(String, String)>,
}

impl Policy {
    /// Reads the policy for the prefix of a driver URL. As the README says, `create_queues` adds
    /// one action.
    pub fn of_readme(url: &str) -> Self {
        let prefix = url.split(['/', '?']).nth(3).unwrap();
        let (_, section) = README.split_once("## Permissions").unwrap();
        let block = section.split("```").nth(1).unwrap();
        let policy: Value = serde_json::from_str(block.trim_start_matches("json")).unwrap();

        let mut allowed = Vec::new();
        for statement in policy["Statement"].as_array().unwrap() {
            assert_eq!(statement["Effect"], "Allow");
            let resource = statement["Resource"]
                .as_str()
                .unwrap()
                .replace("shop-", prefix);
            for action in statement["Action"].as_array().unwrap() {
                allowed.push((action.as_str().unwrap().into(), resource.clone()));
            }
        }
        if url.contains("create_queues=true") {
            allowed.push(("sqs:CreateQueue".into(), format!("{ACCOUNT}{prefix}*")));
        }

        Self {
            allowed,
            denied: Vec::new(),
        }
    }

    /// Denies an action, such as `sqs:SendMessage`.
    pub fn without(self, action: &str) -> Self {
        self.without_on(action, "")
    }

    /// Denies an action on the queues whose names contain `part`.
    pub fn without_on(mut self, action: &str, part: &str) -> Self {
        self.denied.push((action.into(), part.into()));
        self
    }

    /// Returns the response to a call that is not allowed.
    pub(super) fn refusal(&self, call: &str, parameters: &Value) -> Option<Response> {
        let action = format!("sqs:{}", call.trim_end_matches("Batch"));
        let queue = parameters["QueueName"]
            .as_str()
            .or(parameters["QueueUrl"].as_str());
        let resource = match queue {
            Some(queue) => format!("{ACCOUNT}{}", queue.rsplit('/').next().unwrap()),
            None => "*".into(),
        };
        if self.allows(&action, &resource) {
            return None;
        }

        if call == "GetQueueUrl" {
            let status = "400 Bad Request\r\n\
                          x-amzn-query-error: AWS.SimpleQueueService.NonExistentQueue;Sender";
            let body = json!({
                "__type": "com.amazonaws.sqs#QueueDoesNotExist",
                "message": "The specified queue does not exist or you do not have access to it.",
            });
            return Some((status, body));
        }

        let body = json!({
            "__type": "com.amazon.coral.service#AccessDeniedException",
            "message": "Access to the resource https://sqs.eu-west-1.amazonaws.com/ is denied.",
        });
        Some((
            "403 Forbidden\r\nx-amzn-query-error: AccessDenied;Sender",
            body,
        ))
    }

    fn allows(&self, action: &str, resource: &str) -> bool {
        let covers = |pattern: &str| match pattern.strip_suffix('*') {
            Some(start) => resource.starts_with(start),
            None => resource == pattern,
        };

        let mut allowed = self.allowed.iter();
        let mut denied = self.denied.iter();
        allowed.any(|(name, pattern)| name == action && covers(pattern))
            && !denied.any(|(name, part)| name == action && resource.contains(part))
    }
}
