//! Signals for the processes that tests have started.

use std::process::Child;

use nix::{
    sys::{
        signal::{Signal, kill},
        wait::{WaitPidFlag, WaitStatus, waitpid},
    },
    unistd::Pid,
};

/// Sends SIGSTOP, and waits until the process has stopped. Its threads go on until one of them has
/// received the signal. For a process that is already stopped, this wait never ends.
pub(crate) fn freeze(process: &Child) {
    send(process, Signal::SIGSTOP);

    let status = waitpid(pid(process), Some(WaitPidFlag::WUNTRACED));
    assert!(
        matches!(status, Ok(WaitStatus::Stopped(..))),
        "the process has not stopped: {status:?}"
    );
}

pub(crate) fn send(process: &Child, signal: Signal) {
    kill(pid(process), signal).unwrap_or_else(|error| panic!("failed to send {signal}: {error}"));
}

pub(crate) fn exists(process: &Child) -> bool {
    kill(pid(process), None).is_ok()
}

fn pid(process: &Child) -> Pid {
    Pid::from_raw(i32::try_from(process.id()).expect("process ids are small"))
}
