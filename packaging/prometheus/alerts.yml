# Alerts for Quorate clusters. docs/run/monitoring.md has the scrape configuration.
# Each cluster needs a job of its own, with a name that begins with "quorate".
# The name of the job for its backup begins with "backup-quorate", and that for its mirror with "mirror-quorate".

groups:
  - name: quorate
    rules:
      - alert: QuorateNoLeader
        expr: count by (job) (up{job=~"quorate.*"}) unless on (job) quorate_server_has_leader == 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: The cluster serves no client, because no majority of its voters is in contact.

      # The wait begins anew under each leader, so the maximum bridges an election.
      - alert: QuorateCommandsStalled
        expr: max by (job) (max_over_time(quorate_server_commands_waiting_seconds[30s])) > 5
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Commands wait, and the cluster completes none. `quorate cluster status` has the cause.

      # A node that has given way may look healthy as a follower, so the alert lasts for as long as it avoids leading.
      - alert: QuorateNodeStalled
        expr: quorate_server_stalled == 1 or increase(quorate_server_gave_way_total[10m]) > 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: A thread, a file or a link of the node is stuck. `quorate cluster status` names it.

      - alert: QuorateNodeDown
        expr: up{job=~"quorate.*"} == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: The node does not answer. If it has exited, its log names the reason.

      # A pod that is pending or stopped is no target, so it has no `up` for the other rules.
      - alert: QuorateTargetsGone
        expr: >-
          count by (job) (last_over_time(up{job=~"(backup-|mirror-|relay-)?quorate.*"}[14d]))
          unless count by (job) (up{job=~"(backup-|mirror-|relay-)?quorate.*"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: All nodes, the backup, the mirror or the relay have vanished from the targets of Prometheus.

      - alert: QuorateNodeCutOff
        expr: quorate_server_has_leader == 0 and on (job) quorate_server_has_leader == 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: The node runs, but takes no part in the cluster.

      - alert: QuorateVoterMissing
        expr: >-
          max by (job) ((quorate_server_voters - quorate_server_voters_answering)
          * quorate_server_is_leader) > 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: A voter does not answer the leader. The cluster survives fewer failures.

      - alert: QuorateOtherCluster
        expr: quorate_server_other_cluster == 1
        labels: {severity: critical}
        annotations:
          summary: Two clusters use the same addresses. Clients may write to the wrong one.

      # The node exits after one more scrape, so the alert must outlast the series.
      - alert: QuorateStateHashMismatch
        expr: max_over_time(quorate_state_hash_mismatch_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: The data of the node differs from that of a majority. Replace the node.

      - alert: QuorateClientsRefused
        expr: quorate_server_refuses_clients == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The node refuses new clients at a limit.

      - alert: QuorateDiskFull
        expr: quorate_disk_low == 1
        labels: {severity: critical}
        annotations:
          summary: The node refuses commands for lack of disk space.

      - alert: QuorateDiskFilling
        expr: >-
          quorate_disk_free_bytes
          < on (job, instance) 2 * sum by (job, instance) (quorate_disk_db_size_bytes) + 300 * 2^20
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: The disk will soon have no room for a snapshot.

      - alert: QuorateCertificateExpires
        expr: quorate_certificate_expires_seconds < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: The certificate of the node expires within 30 days.

      - alert: QuorateIdentityUnusable
        expr: quorate_identity_unusable == 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: The node cannot load its identity files, and would not start again.

      # A timer that fails is repeated at least once a minute.
      - alert: QuorateModuleHookFails
        expr: sum by (job) (increase(quorate_module_hook_failures_total[3m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A timer or hook of the module keeps failing. `quorate module logs` has the details.

      - alert: QuorateModuleTraps
        expr: sum by (job) (increase(quorate_module_traps_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: The module has trapped. `quorate module logs` has the details.

      # An application error is a regular answer of the module. Timers and the status 503 have other rules.
      - alert: QuorateCallsFail
        expr: >-
          sum by (job) (rate(quorate_function_calls_total{kind=~"command|query", outcome="trapped"}[5m]))
          / sum by (job) (rate(quorate_function_calls_total{kind=~"command|query"}[5m])) > 0.05
          or sum by (job) (rate(quorate_http_requests_total{status=~"5..", status!="503"}[5m]))
          / sum by (job) (rate(quorate_http_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Over 5 % of the calls trap or time out. `quorate module logs` has the details.

      - alert: QuorateCallsRefused
        expr: >-
          sum by (job) (rate(quorate_client_requests_total{outcome="overloaded"}[5m]))
          / sum by (job) (rate(quorate_client_requests_total[5m])) > 0.05
          or sum by (job) (rate(quorate_http_requests_total{status=~"429|503"}[5m]))
          / sum by (job) (rate(quorate_http_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Over 5 % of the calls are refused because of an overload or a limit.

      # Inside a bucket, Prometheus can only guess a quantile. So such a threshold is the bound of a bucket.
      - alert: QuorateCallsSlow
        expr: >-
          histogram_quantile(0.99,
          sum by (job, kind, le) (rate(quorate_client_request_duration_seconds_bucket[5m]))) > 1.6384
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Over 1 % of the commands or queries take more than 1.6 s.

      # The average keeps a short break in the load from resetting the alert.
      - alert: QuorateBusy
        expr: max by (job) (avg_over_time(quorate_server_busy[2m])) > 0.5
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The module cannot keep up. `quorate cluster status` names the function and the caller.

      # A node that is cut off does not learn of a resume, so it does not count.
      - alert: QuorateFunctionPaused
        expr: >-
          max by (job, kind, function) (quorate_function_paused
          unless on (job, instance) max_over_time(quorate_server_has_leader[5m]) == 0) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: A function has been paused for an hour. `quorate module resume` ends the pause.

      - alert: QuorateFrequentElections
        expr: max by (job) (increase(quorate_server_leader_changes_seen_total[1h])) > 5
        labels: {severity: warning}
        annotations:
          summary: The leader changes often. The network or a disk may be too slow.

      - alert: QuorateSlowDisk
        expr: histogram_quantile(0.99, rate(quorate_disk_log_fsync_duration_seconds_bucket[5m])) > 0.1024
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Commands wait for the disk of the node.

      # A transfer that fails and begins again keeps moving, so it never counts as a stall.
      - alert: QuorateFollowerBehind
        expr: >-
          quorate_raft_replication_lag_entries > 1024
          or max_over_time(quorate_server_receiving_snapshot[2m]) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A member lacks many log entries, or is still receiving a snapshot.

      - alert: QuorateFileDescriptors
        expr: >-
          increase(quorate_client_accept_failures_total[10m]) > 0
          or process_open_fds{job=~"quorate.*"} > 0.95 * process_max_fds
        labels: {severity: warning}
        annotations:
          summary: The node lacks file descriptors. Raise its limit, or lower `connections-max`.

      - alert: QuorateLogLinesDropped
        expr: increase(quorate_server_log_lines_dropped_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The node drops log lines, which may include those of its audit log. Check what collects them.

      # A node uses its old keys for a day, so the second part fires before users notice.
      - alert: QuorateUserKeys
        expr: quorate_user_keys == 0 or increase(quorate_user_key_failures_total[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The node cannot get the keys of the login provider. Its log has the cause.

      - alert: QuorateNoBackup
        expr: >-
          sum by (job) (increase(quorate_snapshots_exported_total[26h])) == 0
          and on (job) quorate_snapshots_exported_total offset 26h
        labels: {severity: warning}
        annotations:
          summary: Nobody has saved a snapshot for 26 hours.

      # A process that is down reports no age. The age of an idle, healthy cluster stays low.
      - alert: QuorateBackupBehind
        expr: quorate_backup_age_seconds > 300 or up{job=~"backup-quorate.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The archive lacks recent commands. The log of the backup has the reason.

      # A node that is cut off gets no reports, so its verdict does not count.
      - alert: QuorateBackupUnusable
        expr: >-
          max by (job) (quorate_backup_problem
          unless on (job, instance) max_over_time(quorate_server_has_leader[5m]) == 0) == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The backup or its verification has failed. `quorate cluster status` has the reason.

      # A node forgets the last verification when it restarts, so the rule waits for the next night.
      - alert: QuorateBackupUnverified
        expr: max by (job) (max_over_time(quorate_backup_verified[1h])) == 0
        for: 26h
        labels: {severity: warning}
        annotations:
          summary: No recent verification shows that the archive can be restored.

      - alert: QuorateClusterWentBack
        expr: time() - max_over_time(quorate_backup_went_back_time_seconds[1d]) < 86400
        labels: {severity: critical}
        annotations:
          summary: The cluster has lost acknowledged commands. The previous timeline of the archive still has them.

      - alert: QuorateBackupGap
        expr: quorate_backup_gaps > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The archive lacks entries. `quorate backup list` shows them, and `quorate backup accept` ends the alert.

      # If an archive is emptied while no backup runs, its record is gone too, and only Prometheus remembers.
      - alert: QuorateBackupShrunk
        expr: >-
          quorate_backup_oldest_time_seconds > min_over_time(quorate_backup_oldest_time_seconds[14d])
          and time() - quorate_backup_oldest_time_seconds < min_over_time(quorate_backup_keep_seconds[14d]) - 600
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The archive has lost its oldest states before their retention was over.

      # The lag is infinite until the first load is complete. A mirror that waits for another reports the lag of the copy too.
      - alert: QuorateMirrorBehind
        expr: quorate_mirror_lag_seconds > 60 or up{job=~"mirror-quorate.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The tables in PostgreSQL lack recent commands. The log of the mirror has the reason.

      # A node counts the age from when it first saw a job, so the largest is the best. A node that is cut off does not
      # learn that a job has ended, so it does not count.
      - alert: QuorateJobsOverdue
        expr: >-
          max by (job, queue) ((quorate_jobs_oldest_seconds > 900 or quorate_jobs_unreadable == 1)
          unless on (job, instance) quorate_server_has_leader == 0)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A job is not done after 15 minutes, or the jobs cannot be measured. The console shows jobs and workers.

      - alert: QuorateJobsFailed
        expr: >-
          max by (job, queue) (quorate_jobs{state="failed"}
          unless on (job, instance) quorate_server_has_leader == 0) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Jobs have used up their attempts. `quorate data retry` or `quorate data discard` ends the alert.

      # This rule needs no relay. Only the leader counts, because a follower that lags still has delivered messages.
      - alert: QuorateMessagesWaiting
        expr: >-
          max by (job) (quorate_messages_stuck_pairs
          and on (job, instance) quorate_server_is_leader == 1) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Messages of this cluster do not arrive. `quorate cluster status` has the reason.

      # In its last phase, a split cannot end by itself. As above, only the leader counts.
      - alert: QuorateSplitFrozen
        expr: >-
          max by (job) (quorate_split_frozen_seconds
          and on (job, instance) quorate_server_is_leader == 1) > 60
        labels: {severity: critical}
        annotations:
          summary: Commands wait for an interrupted split. Repeat `quorate service split`.

      - alert: QuorateSplitAbandoned
        expr: >-
          max by (job) (quorate_split_idle_seconds
          and on (job, instance) quorate_server_is_leader == 1) > 900
        labels: {severity: warning}
        annotations:
          summary: An unfinished split blocks deployments. Repeat `quorate service split`, or add `--undo`.

      - alert: QuorateMessagesStuck
        expr: >-
          quorate_relay_pair_stopped == 1 or quorate_relay_oldest_seconds > 60
          or quorate_relay_sender_up == 0 or up{job=~"relay-quorate.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Messages between services may not arrive. `quorate service list` has the reason.
