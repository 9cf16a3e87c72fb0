//! The IAM action that each call needs. The errors of SQS do not always name it.

use std::error::Error;

use aws_sdk_sqs::{error::ProvideErrorMetadata, operation};

pub(crate) const ATTRIBUTES: &str = "sqs:GetQueueAttributes";
pub(crate) const CREATE: &str = "sqs:CreateQueue";
pub(crate) const DELETE: &str = "sqs:DeleteMessage";
pub(crate) const HIDE: &str = "sqs:ChangeMessageVisibility";
pub(crate) const LIST: &str = "sqs:ListQueues";
pub(crate) const RECEIVE: &str = "sqs:ReceiveMessage";
pub(crate) const SEND: &str = "sqs:SendMessage";
pub(crate) const URL: &str = "sqs:GetQueueUrl";

/// The error type of a call.
pub(crate) trait CallError: ProvideErrorMetadata + Error + 'static {
    /// The action that a policy has to allow for the call.
    const PERMISSION: &'static str;
}

impl CallError for operation::change_message_visibility_batch::ChangeMessageVisibilityBatchError {
    const PERMISSION: &'static str = HIDE;
}

impl CallError for operation::create_queue::CreateQueueError {
    const PERMISSION: &'static str = CREATE;
}

impl CallError for operation::delete_message_batch::DeleteMessageBatchError {
    const PERMISSION: &'static str = DELETE;
}

impl CallError for operation::get_queue_attributes::GetQueueAttributesError {
    const PERMISSION: &'static str = ATTRIBUTES;
}

impl CallError for operation::get_queue_url::GetQueueUrlError {
    const PERMISSION: &'static str = URL;
}

impl CallError for operation::list_queues::ListQueuesError {
    const PERMISSION: &'static str = LIST;
}

impl CallError for operation::receive_message::ReceiveMessageError {
    const PERMISSION: &'static str = RECEIVE;
}

impl CallError for operation::send_message_batch::SendMessageBatchError {
    const PERMISSION: &'static str = SEND;
}
