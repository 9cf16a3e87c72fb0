//! What the real service does and the emulators do not. The same seed and the same sequence of
//! calls give the same choices.
//!
//! | habit | source |
//! | --- | --- |
//! | A short poll returns only some messages, or none. | `ReceiveMessage` in `aws-sdk-sqs` |
//! | A standard queue delivers a deleted message again. | `DeleteMessage` in `aws-sdk-sqs` |
//! | A standard queue changes the order. | "Amazon SQS standard queues" in the Developer Guide |
//! | A call fails with 500 or 503. | `TRANSIENT_ERROR_STATUS_CODES` in `aws-smithy-runtime` |
//! | One entry fails in a response with status 200. | `SendMessageBatch` in `aws-sdk-sqs` |
//! | Counts are old. | `GetQueueAttributes` in `aws-sdk-sqs` |
//!
//! AWS documents no rates, so these are chosen for short tests. A retry never fails, so a test can
//! demand success. Counts lag by some reads here, and by a minute or more on AWS.

use std::{
    collections::{HashMap, HashSet},
    ops::ControlFlow::{self, Break, Continue},
};

use fastrand::Rng;
use serde_json::{Value, json};

use super::Response;

/// The receipt handle of a message that the emulator has already deleted.
const COPY: &str = "copy";
/// How many further reads return the same counts at most.
const LAG: u32 = 2;

/// The results of entries that are not forwarded, each with its list in the response.
type Withheld = Vec<(&'static str, Value)>;

pub(super) struct Habits {
    random: Rng,
    /// The bodies or receipt handles of the entries that have failed once.
    failed: HashSet<String>,
    /// The messages that will outlive their deletion, by receipt handle.
    surviving: HashMap<Value, Value>,
    /// The messages that have done so, by queue.
    copies: HashMap<Value, Vec<Value>>,
    /// The last counts of each queue, and how many more reads return them.
    counts: HashMap<Value, (Value, u32)>,
}

impl Habits {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            random: Rng::with_seed(seed),
            failed: HashSet::new(),
            surviving: HashMap::new(),
            copies: HashMap::new(),
            counts: HashMap::new(),
        }
    }

    /// Answers a call, or changes it before it is forwarded.
    pub(super) fn before(
        &mut self,
        action: &str,
        call: &mut Value,
        is_retry: bool,
    ) -> ControlFlow<Response, Withheld> {
        if !is_retry && self.one_in(15) {
            let (status, code) = if self.random.bool() {
                ("500 Internal Server Error", "InternalFailure")
            } else {
                ("503 Service Unavailable", "ServiceUnavailable")
            };
            return Break((status, json!({ "__type": code, "message": "try again" })));
        }

        if action == "ReceiveMessage" {
            self.before_receive(call)?;
        } else if call["Entries"].get(0).is_some() {
            return self.before_batch(call);
        }
        Continue(Vec::new())
    }

    fn before_receive(&mut self, call: &mut Value) -> ControlFlow<Response> {
        if call["WaitTimeSeconds"] == 0 {
            if self.one_in(3) {
                return Break(("200 OK", json!({})));
            }
            let most = call["MaxNumberOfMessages"].as_u64().unwrap_or(1);
            call["MaxNumberOfMessages"] = self.random.u64(1..=most).into();
        }

        match self.copies.get_mut(&call["QueueUrl"]).and_then(Vec::pop) {
            Some(copy) => Break(("200 OK", json!({ "Messages": [copy] }))),
            None => Continue(()),
        }
    }

    fn before_batch(&mut self, call: &mut Value) -> ControlFlow<Response, Withheld> {
        let is_standard = is_standard(call);
        let entries = call["Entries"].as_array_mut().unwrap();
        if is_standard {
            self.random.shuffle(entries);
        }

        let mut withheld = Vec::new();
        for entry in std::mem::take(entries) {
            let id = &entry["Id"];
            let content = entry.get("MessageBody").unwrap_or(&entry["ReceiptHandle"]);
            if entry["ReceiptHandle"] == COPY {
                withheld.push(("Successful", json!({ "Id": id })));
            } else if self.one_in(10) && self.failed.insert(content.to_string()) {
                let failure = json!({ "Id": id, "SenderFault": false, "Code": "InternalError" });
                withheld.push(("Failed", failure));
            } else {
                entries.push(entry);
            }
        }
        if !entries.is_empty() {
            return Continue(withheld);
        }

        let mut reply = json!({});
        add_results(&mut reply, withheld);
        Break(("200 OK", reply))
    }

    /// Changes the response to a forwarded call.
    pub(super) fn after(
        &mut self,
        action: &str,
        call: &Value,
        withheld: Withheld,
        reply: &mut Value,
    ) {
        add_results(reply, withheld);

        match action {
            "ReceiveMessage" if is_standard(call) => self.after_receive(reply),
            "DeleteMessageBatch" => self.after_delete(call),
            "GetQueueAttributes" if call["AttributeNames"][0] == "ApproximateNumberOfMessages" => {
                self.after_count(call, reply);
            }
            _ => {}
        }
    }

    fn after_receive(&mut self, reply: &mut Value) {
        let Some(Value::Array(messages)) = reply.get_mut("Messages") else {
            return;
        };
        self.random.shuffle(messages);

        for message in messages {
            if self.one_in(10) {
                let mut copy = message.clone();
                copy["ReceiptHandle"] = COPY.into();
                self.surviving
                    .insert(message["ReceiptHandle"].clone(), copy);
            }
        }
    }

    fn after_delete(&mut self, call: &Value) {
        let copies = self.copies.entry(call["QueueUrl"].clone()).or_default();
        for entry in call["Entries"].as_array().into_iter().flatten() {
            copies.extend(self.surviving.remove(&entry["ReceiptHandle"]));
        }
    }

    fn after_count(&mut self, call: &Value, reply: &mut Value) {
        let Some(current) = reply.get_mut("Attributes") else {
            return;
        };

        let (last, reads) = self.counts.entry(call["QueueUrl"].clone()).or_default();
        if *reads > 0 {
            *reads -= 1;
            *current = last.clone();
        } else {
            *reads = self.random.u32(0..=LAG);
            *last = current.clone();
        }
    }

    fn one_in(&mut self, count: u32) -> bool {
        self.random.u32(..count) == 0
    }
}

fn is_standard(call: &Value) -> bool {
    !call["QueueUrl"].as_str().unwrap().ends_with(".fifo")
}

fn add_results(reply: &mut Value, withheld: Withheld) {
    for (list, result) in withheld {
        match &mut reply[list] {
            Value::Array(results) => results.push(result),
            none => *none = json!([result]),
        }
    }
}
