# promtool test rules packaging/prometheus/alerts_test.yml
# Each check lists all alerts that fire.

rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: an election is no outage, and a healthy cluster does not hide a broken one
    interval: 1m
    input_series:
      - {series: 'up{job="quorate", instance="a"}', values: 1x20}
      - {series: 'quorate_server_has_leader{job="quorate", instance="a"}', values: 1 0 1 0x15}
      - {series: 'up{job="quorate-other", instance="z"}', values: 1x20}
      - {series: 'quorate_server_has_leader{job="quorate-other", instance="z"}', values: 1x20}
    promql_expr_test:
      - expr: &firing count by (alertname, job, instance) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples: []
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="QuorateNoLeader", job="quorate"}', value: 1}

  - name: all nodes are down
    interval: 1m
    input_series:
      - {series: 'up{job="quorate", instance="a"}', values: 1 0 0 0}
      - {series: 'quorate_server_has_leader{job="quorate", instance="a"}', values: 1 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 0m
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="QuorateNoLeader", job="quorate"}', value: 1}
          - {labels: '{alertname="QuorateNodeDown", job="quorate", instance="a"}', value: 1}

  - name: the nodes, a backup and a relay vanish for more than a day, and another backup only gets a new pod
    interval: 1m
    input_series:
      - {series: 'up{job="quorate", instance="a"}', values: 1x10 stale}
      - {series: 'quorate_server_has_leader{job="quorate", instance="a"}', values: 1x10 stale}
      - {series: 'up{job="backup-quorate", instance="a"}', values: 1x10 stale}
      - {series: 'up{job="relay-quorate", instance="a"}', values: 1x10 stale}
      - {series: 'up{job="backup-quorate-other", instance="old"}', values: 1x10 stale}
      - {series: 'up{job="backup-quorate-other", instance="new"}', values: _x12 1x1500}
      - {series: 'up{job="unrelated", instance="a"}', values: 1x10 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 12m
        exp_samples: []
      - expr: *firing
        eval_time: 13m
        exp_samples: &gone
          - {labels: '{alertname="QuorateTargetsGone", job="quorate"}', value: 1}
          - {labels: '{alertname="QuorateTargetsGone", job="backup-quorate"}', value: 1}
          - {labels: '{alertname="QuorateTargetsGone", job="relay-quorate"}', value: 1}
      - expr: *firing
        eval_time: 25h
        exp_samples: *gone

  - name: a follower is cut off
    interval: 1m
    input_series:
      - {series: 'quorate_server_has_leader{job="quorate", instance="a"}', values: 1x3}
      - {series: 'quorate_server_has_leader{job="quorate", instance="b"}', values: 1 0 0 0}
      - {series: 'quorate_server_is_leader{job="quorate", instance="a"}', values: 1x3}
      - {series: 'quorate_server_voters{job="quorate", instance="a"}', values: 3x3}
      - {series: 'quorate_server_voters_answering{job="quorate", instance="a"}', values: 3 2 2 2}
    promql_expr_test:
      - expr: *firing
        eval_time: 0m
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="QuorateNodeCutOff", job="quorate", instance="b"}', value: 1}
          - {labels: '{alertname="QuorateVoterMissing", job="quorate"}', value: 1}

  - name: one leader gives way and its cluster goes on, while the leaders of another cluster stall in turn
    interval: 10s
    input_series:
      - {series: 'quorate_server_commands_waiting_seconds{job="quorate", instance="a"}', values: 0x5 7 0x70}
      - {series: 'quorate_server_gave_way_total{job="quorate", instance="a"}', values: 0x5 1x71}
      - {series: 'quorate_server_commands_waiting_seconds{job="quorate-other", instance="y"}', values: 0x5 7 0x4 8 18 0}
      - {series: 'quorate_server_commands_waiting_seconds{job="quorate-other", instance="z"}', values: 0x6 2 12 22 0x4}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="QuorateNodeStalled", job="quorate", instance="a"}', value: 1}
          - {labels: '{alertname="QuorateCommandsStalled", job="quorate-other"}', value: 1}
      - expr: *firing
        eval_time: 12m
        exp_samples: []

  - name: a follower is stalled, and nobody reads the log of another
    interval: 1m
    input_series:
      - {series: 'quorate_server_stalled{job="quorate", instance="a"}', values: 0 1 1}
      - {series: 'quorate_server_log_lines_dropped_total{job="quorate", instance="b"}', values: 0 0 30}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="QuorateNodeStalled", job="quorate", instance="a"}', value: 1}
          - {labels: '{alertname="QuorateLogLinesDropped", job="quorate", instance="b"}', value: 1}

  - name: another cluster appears
    interval: 1m
    input_series:
      - {series: 'quorate_server_other_cluster{job="quorate", instance="a"}', values: 0 1}
    promql_expr_test:
      - expr: *firing
        eval_time: 0m
        exp_samples: []
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="QuorateOtherCluster", job="quorate", instance="a"}', value: 1}

  - name: a node with other data exits after one scrape
    interval: 1m
    input_series:
      - {series: 'quorate_state_hash_mismatch_total{job="quorate", instance="a"}', values: 0 1 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 0m
        exp_samples: []
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="QuorateStateHashMismatch", job="quorate", instance="a"}', value: 1}

  - name: the client port is full
    interval: 1m
    input_series:
      - {series: 'quorate_server_refuses_clients{job="quorate", instance="a"}', values: 0 1 1}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="QuorateClientsRefused", job="quorate", instance="a"}', value: 1}

  - name: the disk fills
    interval: 1m
    input_series:
      - {series: 'quorate_disk_free_bytes{job="quorate", instance="a"}', values: 9e9 2e9 2e9 1e7}
      - {series: 'quorate_disk_db_size_bytes{job="quorate", instance="a", file="state"}', values: 1e9x3}
      - {series: 'quorate_disk_db_size_bytes{job="quorate", instance="a", file="raft"}', values: 1e8x3}
      - {series: 'quorate_disk_low{job="quorate", instance="a"}', values: 0 0 0 1}
    promql_expr_test:
      - expr: *firing
        eval_time: 0m
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="QuorateDiskFilling", job="quorate", instance="a"}', value: 1}
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="QuorateDiskFilling", job="quorate", instance="a"}', value: 1}
          - {labels: '{alertname="QuorateDiskFull", job="quorate", instance="a"}', value: 1}

  - name: the identity has problems
    interval: 1m
    input_series:
      - {series: 'quorate_certificate_expires_seconds{job="quorate", instance="a"}', values: 2592030-60x3}
      - {series: 'quorate_identity_unusable{job="quorate", instance="a"}', values: 0 1 1}
    promql_expr_test:
      - expr: *firing
        eval_time: 0m
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="QuorateCertificateExpires", job="quorate", instance="a"}', value: 1}
          - {labels: '{alertname="QuorateIdentityUnusable", job="quorate", instance="a"}', value: 1}

  - name: a timer fails once, and later each minute
    interval: 1m
    input_series:
      - {series: 'quorate_module_hook_failures_total{job="quorate", instance="a"}', values: 0 0 1x10 2+1x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 7m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="QuorateModuleHookFails", job="quorate"}', value: 1}

  - name: the module traps once
    interval: 1m
    input_series:
      - {series: 'quorate_module_traps_total{job="quorate", instance="a", code="panicked"}', values: 0 0 1x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="QuorateModuleTraps", job="quorate"}', value: 1}
      - expr: *firing
        eval_time: 20m
        exp_samples: []

  - name: the leader changes every minute
    interval: 1m
    input_series:
      - {series: 'quorate_server_leader_changes_seen_total{job="quorate", instance="a"}', values: 1+1x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples: []
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="QuorateFrequentElections", job="quorate"}', value: 1}

  - name: the disk is slow, and a follower falls behind
    interval: 1m
    input_series:
      - {series: 'quorate_disk_log_fsync_duration_seconds_bucket{job="quorate", instance="a", le="0.1024"}', values: 0+90x20}
      - {series: 'quorate_disk_log_fsync_duration_seconds_bucket{job="quorate", instance="a", le="0.2048"}', values: 0+100x20}
      - {series: 'quorate_disk_log_fsync_duration_seconds_bucket{job="quorate", instance="a", le="+Inf"}', values: 0+100x20}
      - {series: 'quorate_raft_replication_lag_entries{job="quorate", instance="a", peer="2"}', values: 0+2000x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="QuorateSlowDisk", job="quorate", instance="a"}', value: 1}
          - {labels: '{alertname="QuorateFollowerBehind", job="quorate", instance="a"}', value: 1}

  - name: one node compiles a module, one receives a snapshot, and one keeps receiving it
    interval: 1m
    input_series:
      - {series: 'quorate_server_compiling{job="quorate", instance="a"}', values: 1 0x20}
      - {series: 'quorate_server_receiving_snapshot{job="quorate", instance="b"}', values: 1x5 0x15}
      - {series: 'quorate_server_receiving_snapshot{job="quorate", instance="c"}', values: 1x5 0 1x15}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="QuorateFollowerBehind", job="quorate", instance="c"}', value: 1}

  - name: file descriptors run out
    interval: 1m
    input_series:
      - {series: 'quorate_client_accept_failures_total{job="quorate", instance="a"}', values: 0 1}
      - {series: 'process_open_fds{job="quorate", instance="b"}', values: 50 1000}
      - {series: 'process_max_fds{job="quorate", instance="b"}', values: 1024 1024}
    promql_expr_test:
      - expr: *firing
        eval_time: 0m
        exp_samples: []
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="QuorateFileDescriptors", job="quorate", instance="a"}', value: 1}
          - {labels: '{alertname="QuorateFileDescriptors", job="quorate", instance="b"}', value: 1}

  - name: the daily backup stops
    interval: 5m
    input_series:
      - {series: 'quorate_snapshots_exported_total{job="quorate", instance="a"}', values: 0x12 1x330}
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples: []
      - expr: *firing
        eval_time: 26h30m
        exp_samples: []
      - expr: *firing
        eval_time: 27h30m
        exp_samples:
          - {labels: '{alertname="QuorateNoBackup", job="quorate"}', value: 1}

  - name: one continuous backup falls behind, one stops, and one has nothing to restore
    interval: 1m
    input_series:
      - {series: 'up{job="backup-quorate", instance="a"}', values: 1x15}
      - {series: 'quorate_backup_age_seconds{job="backup-quorate", instance="a"}', values: 60x4 120+60x10}
      - {series: 'up{job="backup-quorate", instance="b"}', values: 1 1 0 1 1 1 0x9}
      - {series: 'quorate_backup_age_seconds{job="backup-quorate", instance="c"}', values: _x6 Inf Inf Inf Inf Inf}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="QuorateBackupBehind", job="backup-quorate", instance="a"}', value: 1}
          - {labels: '{alertname="QuorateBackupBehind", job="backup-quorate", instance="b"}', value: 1}
          - {labels: '{alertname="QuorateBackupBehind", job="backup-quorate", instance="c"}', value: 1}

  - name: a verification fails, another backup fails briefly, and a third cannot reach a node that is cut off
    interval: 1m
    input_series:
      - {series: 'quorate_backup_problem{job="quorate", instance="a"}', values: 0x4 1x20 0x5}
      - {series: 'quorate_backup_problem{job="quorate", instance="restarted"}', values: 0x30}
      - {series: 'quorate_server_has_leader{job="quorate", instance="a"}', values: 1x15 0 1x14}
      - {series: 'quorate_backup_problem{job="quorate-brief", instance="a"}', values: 0x14 1x2 0x12}
      - {series: 'quorate_backup_problem{job="quorate-cut", instance="a"}', values: 0x6 1x23}
      - {series: 'quorate_server_has_leader{job="quorate-cut", instance="a"}', values: 1x4 0x25}
    promql_expr_test:
      - expr: *firing
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="QuorateBackupUnusable", job="quorate"}', value: 1}
      - expr: *firing
        eval_time: 27m
        exp_samples: []

  - name: one archive is never verified, also across a restart of the nodes, and another one in the first night
    interval: 5m
    input_series:
      - {series: 'quorate_backup_verified{job="quorate", instance="a"}', values: 0x100 stale _x2 0x230}
      - {series: 'quorate_backup_verified{job="quorate-other", instance="a"}', values: 0x287 1x45}
      - {series: 'quorate_backup_verified{job="quorate-other", instance="restarted"}', values: 0x333}
    promql_expr_test:
      - expr: *firing
        eval_time: 25h
        exp_samples: []
      - expr: *firing
        eval_time: 27h
        exp_samples:
          - {labels: '{alertname="QuorateBackupUnverified", job="quorate"}', value: 1}

  - name: the cluster goes back, and then its backup stops
    interval: 1m
    input_series:
      - {series: 'quorate_backup_went_back_time_seconds{job="backup-quorate", instance="a"}', values: _x10 600x5 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 23h
        exp_samples:
          - {labels: '{alertname="QuorateClusterWentBack", job="backup-quorate", instance="a"}', value: 1}
      - expr: *firing
        eval_time: 25h
        exp_samples: []

  - name: a backup returns with a gap after five hours, and an operator accepts it
    interval: 1m
    input_series:
      - {series: 'quorate_backup_gaps{job="backup-quorate", instance="a"}', values: 0x60 stale _x300 1x120 0x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 1h
        exp_samples: []
      - expr: *firing
        eval_time: 7h50m
        exp_samples:
          - {labels: '{alertname="QuorateBackupGap", job="backup-quorate", instance="a"}', value: 1}
      - expr: *firing
        eval_time: 8h20m
        exp_samples: []

  - name: one archive is emptied during an outage, one expires, one is young, and one gets a longer retention
    interval: 5m
    input_series:
      - {series: 'quorate_backup_oldest_time_seconds{job="backup-quorate", instance="a"}', values: 0x12 stale _x36 15000x12}
      - {series: 'quorate_backup_keep_seconds{job="backup-quorate", instance="a"}', values: 86400x12 stale _x36 86400x12}
      - {series: 'quorate_backup_oldest_time_seconds{job="backup-quorate", instance="b"}', values: -3600+300x62}
      - {series: 'quorate_backup_keep_seconds{job="backup-quorate", instance="b"}', values: 3600x62}
      - {series: 'quorate_backup_oldest_time_seconds{job="backup-quorate", instance="c"}', values: 0x62}
      - {series: 'quorate_backup_keep_seconds{job="backup-quorate", instance="c"}', values: 86400x62}
      - {series: 'quorate_backup_oldest_time_seconds{job="backup-quorate", instance="d"}', values: -3600+300x30 5400x31}
      - {series: 'quorate_backup_keep_seconds{job="backup-quorate", instance="d"}', values: 3600x30 86400x31}
    promql_expr_test:
      - expr: *firing
        eval_time: 5h
        exp_samples:
          - {labels: '{alertname="QuorateBackupShrunk", job="backup-quorate", instance="a"}', value: 1}

  - name: a cluster is idle for more than a day, and its backup takes the daily snapshot
    interval: 5m
    input_series:
      - {series: 'quorate_snapshots_exported_total{job="quorate", instance="a"}', values: 1x287 2x72}
      - {series: 'quorate_backup_age_seconds{job="backup-quorate", instance="a"}', values: 3x360}
    promql_expr_test:
      - expr: max_over_time(ALERTS[29h])
        eval_time: 29h
        exp_samples: []

  - name: one node has no keys for users, one keeps its old keys, and one has had a short failure
    interval: 1m
    input_series:
      - {series: 'quorate_user_keys{job="quorate", instance="a"}', values: 0x10}
      - {series: 'quorate_user_keys{job="quorate", instance="b"}', values: 2x10}
      - {series: 'quorate_user_key_failures_total{job="quorate", instance="b"}', values: 0+6x10}
      - {series: 'quorate_user_key_failures_total{job="quorate", instance="c"}', values: 0 6x9}
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="QuorateUserKeys", job="quorate", instance="a"}', value: 1}
          - {labels: '{alertname="QuorateUserKeys", job="quorate", instance="b"}', value: 1}

  - name: jobs are overdue, have failed or cannot be measured, and a node that is cut off raises no alert
    interval: 1m
    input_series:
      - {series: 'quorate_jobs_oldest_seconds{job="quorate", instance="a", queue="mails"}', values: 800+60x5}
      - {series: 'quorate_jobs_oldest_seconds{job="quorate", instance="b", queue="mails"}', values: 0+60x5}
      - {series: 'quorate_jobs_oldest_seconds{job="quorate", instance="a", queue="charges"}', values: 30x5}
      - {series: 'quorate_jobs{job="quorate", instance="a", queue="mails", state="waiting"}', values: 9x5}
      - {series: 'quorate_jobs{job="quorate", instance="a", queue="mails", state="failed"}', values: 0x5}
      - {series: 'quorate_jobs{job="quorate", instance="a", queue="charges", state="failed"}', values: 1x5}
      - {series: 'quorate_jobs_unreadable{job="quorate", instance="a"}', values: 0x5}
      - {series: 'quorate_jobs_unreadable{job="quorate-damaged", instance="x"}', values: 1x5}
      - {series: 'quorate_jobs_oldest_seconds{job="quorate-other", instance="z", queue="mails"}', values: 2000x5}
      - {series: 'quorate_jobs{job="quorate-other", instance="z", queue="mails", state="failed"}', values: 1x5}
      - {series: 'quorate_server_has_leader{job="quorate-other", instance="z"}', values: 0x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="QuorateJobsOverdue", job="quorate"}', value: 1}
          - {labels: '{alertname="QuorateJobsOverdue", job="quorate-damaged"}', value: 1}
          - {labels: '{alertname="QuorateJobsFailed", job="quorate"}', value: 1}

  - name: messages wait without any relay, and a follower that lags raises no alert
    interval: 1m
    input_series:
      - {series: 'quorate_messages_stuck_pairs{job="quorate", instance="a"}', values: 1x5}
      - {series: 'quorate_server_is_leader{job="quorate", instance="a"}', values: 1x5}
      - {series: 'quorate_messages_stuck_pairs{job="quorate-other", instance="y"}', values: 0x5}
      - {series: 'quorate_server_is_leader{job="quorate-other", instance="y"}', values: 1x5}
      - {series: 'quorate_messages_stuck_pairs{job="quorate-other", instance="z"}', values: 1x5}
      - {series: 'quorate_server_is_leader{job="quorate-other", instance="z"}', values: 0x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="QuorateMessagesWaiting", job="quorate"}', value: 1}

  - name: one split holds commands, one stands still, and one freezes only briefly
    interval: 1m
    input_series:
      - {series: 'quorate_split_frozen_seconds{job="quorate", instance="a"}', values: 0+60x5}
      - {series: 'quorate_split_idle_seconds{job="quorate", instance="a"}', values: 0+60x5}
      - {series: 'quorate_server_is_leader{job="quorate", instance="a"}', values: 1x5}
      - {series: 'quorate_split_idle_seconds{job="quorate-idle", instance="b"}', values: 800+60x5}
      - {series: 'quorate_server_is_leader{job="quorate-idle", instance="b"}', values: 1x5}
      - {series: 'quorate_split_frozen_seconds{job="quorate-other", instance="y"}', values: 20x5}
      - {series: 'quorate_server_is_leader{job="quorate-other", instance="y"}', values: 1x5}
      - {series: 'quorate_split_frozen_seconds{job="quorate-other", instance="z"}', values: 0+60x5}
      - {series: 'quorate_server_is_leader{job="quorate-other", instance="z"}', values: 0x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="QuorateSplitFrozen", job="quorate"}', value: 1}
          - {labels: '{alertname="QuorateSplitAbandoned", job="quorate-idle"}', value: 1}

  - name: a pair stops, a message is old, a sender and a relay are down, and one pair is busy
    interval: 1m
    input_series:
      - {series: 'quorate_relay_pair_stopped{job="relay-quorate", instance="a"}', values: 1x5}
      - {series: 'quorate_relay_oldest_seconds{job="relay-quorate", instance="b"}', values: 70+60x5}
      - {series: 'quorate_relay_sender_up{job="relay-quorate", instance="c"}', values: 0x5}
      - {series: 'up{job="relay-quorate", instance="d"}', values: 0x5}
      - {series: 'quorate_relay_oldest_seconds{job="relay-quorate", instance="e"}', values: 1x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="QuorateMessagesStuck", job="relay-quorate", instance="a"}', value: 1}
          - {labels: '{alertname="QuorateMessagesStuck", job="relay-quorate", instance="b"}', value: 1}
          - {labels: '{alertname="QuorateMessagesStuck", job="relay-quorate", instance="c"}', value: 1}
          - {labels: '{alertname="QuorateMessagesStuck", job="relay-quorate", instance="d"}', value: 1}

  - name: a mirror falls behind, one never loads, one is down, and one loads for a few minutes
    interval: 1m
    input_series:
      - {series: 'quorate_mirror_lag_seconds{job="mirror-quorate", instance="a"}', values: 70+60x8}
      - {series: 'quorate_mirror_lag_seconds{job="mirror-quorate", instance="b"}', values: Inf Inf Inf Inf Inf Inf Inf Inf}
      - {series: 'up{job="mirror-quorate", instance="c"}', values: 0x8}
      - {series: 'quorate_mirror_lag_seconds{job="mirror-quorate", instance="d"}', values: 1 1 1 1 61 121 181 241}
    promql_expr_test:
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="QuorateMirrorBehind", job="mirror-quorate", instance="a"}', value: 1}
          - {labels: '{alertname="QuorateMirrorBehind", job="mirror-quorate", instance="b"}', value: 1}
          - {labels: '{alertname="QuorateMirrorBehind", job="mirror-quorate", instance="c"}', value: 1}

  - name: many calls fail, but rare traps, application errors, timers and pauses do not count
    interval: 1m
    input_series:
      - {series: 'quorate_function_calls_total{job="quorate", kind="command", outcome="success"}', values: 0+90x15}
      - {series: 'quorate_function_calls_total{job="quorate", kind="command", outcome="trapped"}', values: 0+10x15}
      - {series: 'quorate_http_requests_total{job="quorate-http", status="504"}', values: 0+10x15}
      - {series: 'quorate_function_calls_total{job="quorate-other", kind="command", outcome="application-error"}', values: 0+99x15}
      - {series: 'quorate_function_calls_total{job="quorate-other", kind="command", outcome="trapped"}', values: 0+1x15}
      - {series: 'quorate_function_calls_total{job="quorate-other", kind="timer", outcome="trapped"}', values: 0+99x15}
      - {series: 'quorate_http_requests_total{job="quorate-other", status="423"}', values: 0+99x15}
      - {series: 'quorate_http_requests_total{job="quorate-once", status="500"}', values: 0 1x14}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="QuorateCallsFail", job="quorate"}', value: 1}
          - {labels: '{alertname="QuorateCallsFail", job="quorate-http"}', value: 1}

  - name: many calls are refused, but a few refusals do not count
    interval: 1m
    input_series:
      - {series: 'quorate_client_requests_total{job="quorate", kind="command", outcome="applied"}', values: 0+90x15}
      - {series: 'quorate_client_requests_total{job="quorate", kind="command", outcome="overloaded"}', values: 0+10x15}
      - {series: 'quorate_http_requests_total{job="quorate-users", status="429"}', values: 0+10x15}
      - {series: 'quorate_http_requests_total{job="quorate-http", status="503"}', values: 0+10x15}
      - {series: 'quorate_http_requests_total{job="quorate-other", status="200"}', values: 0+99x15}
      - {series: 'quorate_http_requests_total{job="quorate-other", status="429"}', values: 0+1x15}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="QuorateCallsRefused", job="quorate"}', value: 1}
          - {labels: '{alertname="QuorateCallsRefused", job="quorate-users"}', value: 1}
          - {labels: '{alertname="QuorateCallsRefused", job="quorate-http"}', value: 1}

  - name: fast queries do not hide slow commands, and calls just below the threshold do not count
    interval: 1m
    input_series:
      - {series: 'quorate_client_request_duration_seconds_bucket{job="quorate", kind="command", le="0.8192"}', values: 0+9x15}
      - {series: 'quorate_client_request_duration_seconds_bucket{job="quorate", kind="command", le="1.6384"}', values: 0+9x15}
      - {series: 'quorate_client_request_duration_seconds_bucket{job="quorate", kind="command", le="3.2768"}', values: 0+10x15}
      - {series: 'quorate_client_request_duration_seconds_bucket{job="quorate", kind="command", le="+Inf"}', values: 0+10x15}
      - {series: 'quorate_client_request_duration_seconds_bucket{job="quorate", kind="query", le="0.8192"}', values: 0+9000x15}
      - {series: 'quorate_client_request_duration_seconds_bucket{job="quorate", kind="query", le="1.6384"}', values: 0+9000x15}
      - {series: 'quorate_client_request_duration_seconds_bucket{job="quorate", kind="query", le="3.2768"}', values: 0+9000x15}
      - {series: 'quorate_client_request_duration_seconds_bucket{job="quorate", kind="query", le="+Inf"}', values: 0+9000x15}
      - {series: 'quorate_client_request_duration_seconds_bucket{job="quorate-other", kind="command", le="0.8192"}', values: 0+0x15}
      - {series: 'quorate_client_request_duration_seconds_bucket{job="quorate-other", kind="command", le="1.6384"}', values: 0+10x15}
      - {series: 'quorate_client_request_duration_seconds_bucket{job="quorate-other", kind="command", le="3.2768"}', values: 0+10x15}
      - {series: 'quorate_client_request_duration_seconds_bucket{job="quorate-other", kind="command", le="+Inf"}', values: 0+10x15}
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="QuorateCallsSlow", job="quorate"}', value: 1}

  - name: one cluster stays busy, and another has only a burst
    interval: 1m
    input_series:
      - {series: 'quorate_server_busy{job="quorate", instance="a"}', values: 1x5}
      - {series: 'quorate_server_busy{job="quorate-other", instance="z"}', values: 0 1 0x3}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="QuorateBusy", job="quorate"}', value: 1}

  - name: a pause lasts an hour, and another has ended except on a node that is cut off
    interval: 1m
    input_series:
      - {series: 'quorate_function_paused{job="quorate", instance="a", kind="timer", function="expire"}', values: 1x65}
      - {series: 'quorate_function_paused{job="quorate", instance="b", kind="timer", function="expire"}', values: 1x65}
      - {series: 'quorate_function_paused{job="quorate-other", instance="y", kind="timer", function="expire"}', values: 1x30 stale}
      - {series: 'quorate_function_paused{job="quorate-other", instance="z", kind="timer", function="expire"}', values: 1x65}
      - {series: 'quorate_server_has_leader{job="quorate-other", instance="z"}', values: 1x20 0x44}
    promql_expr_test:
      - expr: *firing
        eval_time: 59m
        exp_samples: []
      - expr: *firing
        eval_time: 61m
        exp_samples:
          - {labels: '{alertname="QuorateFunctionPaused", job="quorate"}', value: 1}
