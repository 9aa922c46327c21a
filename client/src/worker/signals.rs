//! The signals that stop a worker by default.

/// Waits for SIGTERM or Ctrl-C. If one handler cannot be installed, waits only for the other signal.
pub(super) async fn wait_for_stop_signal() {
    tokio::select! {
        () = wait_for_sigterm() => {}
        Ok(()) = tokio::signal::ctrl_c() => {}
    }
}

/// Never returns on a system without SIGTERM.
async fn wait_for_sigterm() {
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};

        if let Ok(mut sigterm) = signal(SignalKind::terminate()) {
            sigterm.recv().await;
            return;
        }
    }
    std::future::pending::<()>().await;
}
