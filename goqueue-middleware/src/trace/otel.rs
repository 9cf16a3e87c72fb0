//! The trace context in the headers of jobs: in the format of the program's propagator, and as W3C
//! Trace Context for workers that have no propagator.

use goqueue_core::job::{Headers, MAX_HEADER_NAME, TRACEPARENT};
use opentelemetry::{
    Context,
    baggage::{Baggage, BaggageExt},
    global::get_text_map_propagator,
    propagation::{Extractor, Injector},
    trace::{SpanContext, SpanId, Status, TraceContextExt, TraceFlags, TraceId, TraceState},
};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

use super::TRACESTATE;

/// The headers of a job, for a propagator.
struct Carrier<H>(H);

impl Injector for Carrier<&mut Headers> {
    fn set(&mut self, name: &str, value: String) {
        // Some formats put the keys of baggage into names. An invalid name would fail the job.
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
        let is_valid = (1..=MAX_HEADER_NAME).contains(&name.len()) && name.chars().all(is_plain);
        if is_valid && !value.is_empty() && Carrier(&*self.0).get(name).is_none() {
            self.0.insert(name.to_ascii_lowercase(), value);
        }
    }
}

impl Extractor for Carrier<&Headers> {
    fn get(&self, name: &str) -> Option<&str> {
        let found = self
            .0
            .iter()
            .find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(String::as_str).collect()
    }
}

/// Adds the span's context to the headers, unless they already have one or no subscriber collects
/// spans.
pub(super) fn inject(span: &Span, headers: &mut Headers) {
    if headers.contains_key(TRACEPARENT) {
        return;
    }

    let context = span.context();
    get_text_map_propagator(|own| own.inject_context(&context, &mut Carrier(&mut *headers)));

    let context = context.span().span_context().clone();
    if !context.is_valid() || headers.contains_key(TRACEPARENT) {
        return;
    }

    headers.insert(TRACEPARENT.into(), written(&context));
    let state = context.trace_state().header();
    if !state.is_empty() {
        headers.insert(TRACESTATE.into(), state);
    }
}

/// Makes the context in the headers the parent or a link of the span.
pub(super) fn continue_from(headers: &Headers, span: &Span, links: bool) {
    let mut context = extract(headers);
    let sent = context.span().span_context().clone();

    if links || !sent.is_valid() {
        span.add_link(sent);
        if context.baggage().is_empty() {
            return;
        }

        let baggage = context
            .baggage()
            .iter()
            .map(|(key, value)| (key.clone(), value.clone()));
        context = Context::current_with_baggage(baggage.collect::<Baggage>());
    }

    if let Err(error) = span.set_parent(context) {
        // Expected if the subscriber has no OpenTelemetry layer.
        tracing::trace!(%error, "failed to set the enqueuer's span as parent");
    }
}

/// Reads the headers. What the program's propagator finds takes precedence.
fn extract(headers: &Headers) -> Context {
    let context =
        get_text_map_propagator(|own| own.extract_with_context(&Context::new(), &Carrier(headers)));

    if !context.span().span_context().is_valid()
        && let Some(parent) = headers.get(TRACEPARENT)
    {
        match read(parent, headers.get(TRACESTATE).map_or("", String::as_str)) {
            Some(sent) => return context.with_remote_span_context(sent),
            None => tracing::debug!(traceparent = parent, "ignored invalid W3C trace context"),
        }
    }

    context
}

pub(super) fn failed(span: &Span, message: &str) {
    span.set_status(Status::error(message.to_owned()));
}

fn written(context: &SpanContext) -> String {
    let trace = context.trace_id();
    let span = context.span_id();
    let flags = context.trace_flags() & TraceFlags::SAMPLED;
    format!("00-{trace}-{span}-{:02x}", flags.to_u8())
}

/// Parses a W3C trace context; `None` if it is invalid. Of a later version, reads the known fields.
fn read(parent: &str, state: &str) -> Option<SpanContext> {
    let mut parts = parent.split('-');
    let mut next = |digits: usize| parts.next().filter(|part| is_hex(part, digits));
    let version = next(2)?;
    let trace = next(32)?;
    let span = next(16)?;
    let flags = next(2)?;

    let has_more = parts.next().is_some();
    if version == "ff" || (version == "00" && has_more) {
        return None;
    }

    let flags = TraceFlags::new(u8::from_str_radix(flags, 16).ok()?) & TraceFlags::SAMPLED;
    let context = SpanContext::new(
        TraceId::from_hex(trace).ok()?,
        SpanId::from_hex(span).ok()?,
        flags,
        true,
        state.parse().unwrap_or(TraceState::NONE),
    );
    context.is_valid().then_some(context)
}

fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    const SPAN: &str = "00f067aa0ba902b7";

    #[test]
    fn what_is_written_is_read() {
        for flags in ["00", "01"] {
            let text = format!("00-{TRACE}-{SPAN}-{flags}");
            let context = read(&text, "vendor=opaque").unwrap();
            assert!(context.is_remote());
            assert_eq!(context.is_sampled(), flags == "01");
            assert_eq!(context.trace_state().header(), "vendor=opaque");
            assert_eq!(written(&context), text);
        }
    }

    #[test]
    fn a_later_version_is_read_as_far_as_it_is_known() {
        let context = read(&format!("cc-{TRACE}-{SPAN}-ff-more"), "").unwrap();
        assert_eq!(written(&context), format!("00-{TRACE}-{SPAN}-01"));
    }

    #[test]
    fn a_bad_state_does_not_spoil_the_parent() {
        let context = read(&format!("00-{TRACE}-{SPAN}-01"), "no state").unwrap();
        assert_eq!(context.trace_state().header(), "");
    }

    #[test]
    fn what_is_no_context_is_none() {
        let zeros = "0".repeat(32);
        for text in [
            String::new(),
            "00".into(),
            format!("00-{TRACE}-{SPAN}"),
            format!("00-{TRACE}-{SPAN}-01-more"),
            format!("ff-{TRACE}-{SPAN}-01"),
            format!("00-{}-{SPAN}-01", TRACE.to_uppercase()),
            format!("00-{TRACE}-{SPAN}-1"),
            format!("00-{zeros}-{SPAN}-01"),
            format!("00-{TRACE}-0000000000000000-01"),
            format!("00-{SPAN}-{TRACE}-01"),
        ] {
            assert!(read(&text, "").is_none(), "{text}");
        }
    }
}
