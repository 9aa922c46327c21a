//! Runs child processes for tests. These functions panic if a program cannot be started.

use std::io::{self, BufRead as _, BufReader, Lines};
use std::ops::{Deref, DerefMut};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;

use rustix::process::{Pid, Signal, kill_process};

use crate::quorate_binary;

/// Returns a command that runs the CLI.
pub fn quorate() -> Command {
    Command::new(quorate_binary())
}

/// Runs a command, which must succeed. Returns its standard output.
#[track_caller]
pub fn succeed(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {}\n{text}{errors}", output.status);
    text.into_owned()
}

/// A child process that is killed when this value is dropped, even if the test panics.
#[derive(Debug)]
pub struct Process(Child);

impl Process {
    pub fn spawn(command: &mut Command) -> Self {
        Self(command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}")))
    }

    /// Like [`Self::spawn`], and also returns the lines of standard output.
    pub fn with_output(command: &mut Command) -> (Self, Lines<BufReader<ChildStdout>>) {
        let mut process = Self::spawn(command.stdout(Stdio::piped()));
        let output = process.stdout.take().expect("a pipe");
        (process, BufReader::new(output).lines())
    }

    /// Like [`Self::spawn`], and also returns the lines of standard output and standard error together. The
    /// channel closes when the process and all its children have exited.
    pub fn with_log(mut command: Command) -> (Self, Receiver<String>) {
        let (reader, writer) = io::pipe().expect("a pipe");
        command.stdin(Stdio::null()).stdout(writer.try_clone().expect("a pipe")).stderr(writer);
        let (sender, lines) = channel();
        let mut output = BufReader::new(reader).lines().map_while(Result::ok);
        thread::spawn(move || output.try_for_each(|line| sender.send(line)));
        (Self::spawn(&mut command), lines)
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self), signal).expect("the process exists");
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Fails if the process has ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
