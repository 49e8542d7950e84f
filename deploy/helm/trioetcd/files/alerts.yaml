# Alert rules for Prometheus.  The job of the members is called `etcd`.
# Limits are those of etcd's own rules (contrib/mixin) where it has the same alert.
# A member may be scraped twice, so rules that count or join take one series of each instance.
groups:
  - name: etcd
    rules:
      - alert: EtcdMemberDown
        expr: up{job="etcd"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          remedy: "look at its log, and start it; if its data are lost, replace the member"
          manual: "trioetcd manual troubleshooting 'A member does not start'"

      # A pod that stays Pending has no target, so only the other members can report it.
      - alert: EtcdMemberUnreachable
        expr: |
          max by (Remote) (etcd_network_active_peers{job="etcd"}) == 0
          unless on (Remote) etcd_network_known_peers{job="etcd"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "no other member is connected to the member {{ $labels.Remote }}"
          remedy: "trioetcd ctl member list shows its name; check that its pod or process runs, and that its peer URL is reachable"
          manual: "trioetcd manual troubleshooting 'Find out why a member is unreachable'"

      # Dead members export nothing, and service discovery may drop their targets.  Replicas and
      # other learners do not vote; a dead one is recognized by the last value that it has exported.
      - alert: EtcdMajorityDown
        expr: |
          avg(max by (instance) (up{job="etcd"}) unless on (instance) last_over_time(etcd_server_is_learner{job="etcd"}[7d]) == 1) <= 0.5
          or absent(up{job="etcd"} unless on (instance) last_over_time(etcd_server_is_learner{job="etcd"}[7d]) == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "at least half of the voters do not answer"
          remedy: "look at their logs, and start voters until more than half of them run"
          manual: "trioetcd manual troubleshooting 'The cluster does not respond'"

      - alert: EtcdCorruptAlarm
        expr: max(etcd_debugging_server_alarms{job="etcd", alarm_type="CORRUPT"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "members hold different data, and the cluster refuses requests"
          remedy: "keep the data of all members; trioetcd ctl doctor compares them"
          manual: "trioetcd manual recovery 'Members with different data'"

      # Only the leader reports, so the range bridges an election.
      - alert: EtcdDifferentData
        expr: max(max_over_time(trioetcd_different_data{job="etcd"}[2m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "members hold different data; one that differs from a majority refuses clients"
          remedy: "stop the writers, and save a snapshot of every member before you replace any; trioetcd ctl doctor shows the next steps"
          manual: "trioetcd manual recovery 'Members with different data'"

      - alert: EtcdDataGivenUp
        expr: trioetcd_given_up_snapshots{job="etcd"} > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has given up data that its cluster lacks"
          remedy: "any writes that it alone had are only in member/given-up-*.db; trioetcd ctl doctor shows the next steps"
          manual: "trioetcd manual recovery 'Members with different data'"

      - alert: EtcdDatabaseDamaged
        expr: trioetcd_database_damaged{job="etcd"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a damaged database, and has not received a copy from a peer yet"
          remedy: "its log says why no member sends one; keep its data directory"
          manual: "trioetcd manual recovery 'A damaged database'"

      # No increase(): a repair at startup is over before the first scrape.
      - alert: EtcdDatabaseRepaired
        expr: trioetcd_database_repairs_total{job="etcd"} > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has repaired a damaged database since it started"
          remedy: "check its disk and its memory; then restart it, if trioetcd ctl doctor --can-stop NAME says yes"
          manual: "trioetcd manual recovery 'A damaged database'"

      - alert: EtcdLogIncomplete
        expr: trioetcd_log_incomplete{job="etcd"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has lost log entries, and has not recovered them from a leader yet"
          remedy: "start all other members; its /health says for which it waits"
          manual: "trioetcd manual recovery 'A damaged log'"

      - alert: EtcdTwoHistories
        expr: max(trioetcd_foreign_member{job="etcd"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "members were bootstrapped or restored separately, and reject each other"
          remedy: "keep the data of all members; trioetcd ctl doctor shows their lineages"
          manual: "trioetcd manual copies 'Two lineages'"

      # Two lineages refuse each other, so a side without a leader is no witness against the other.
      - alert: EtcdRefusedPeer
        expr: |
          max by (urls, rule) (
            trioetcd_refused_peer{job="etcd"}
            unless (trioetcd_refused_peer{job="etcd", rule="other-history"}
              and on (instance) etcd_server_has_leader{job="etcd"} == 0)) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "members refuse the machine at {{ $labels.urls }}, which runs with old or copied data"
          remedy: "stop that machine if it was started by mistake; trioetcd ctl doctor says what is wrong with it"
          manual: "trioetcd manual copies"

      - alert: EtcdNoSpaceAlarm
        expr: max(etcd_debugging_server_alarms{job="etcd", alarm_type="NOSPACE", server_id!="d15c"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "a database has reached its quota, and writes are refused until NOSPACE is disarmed"
          remedy: "trioetcd ctl doctor says whether old revisions or live keys fill it"
          manual: "trioetcd manual capacity 'Writes are refused'"

      - alert: EtcdDisksFull
        expr: max(etcd_debugging_server_alarms{job="etcd", alarm_type="NOSPACE", server_id="d15c"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "too few members have disk space to form a quorum, and writes are refused"
          remedy: "free space on the disks or enlarge them; the alarm then ends by itself"
          manual: "trioetcd manual capacity 'A disk fills up'"

      - alert: EtcdMemberDiskFull
        expr: trioetcd_disk_aside{job="etcd"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has stopped writing and serving, for lack of disk space"
          remedy: "free space on its disk or enlarge it; it then catches up by itself"
          manual: "trioetcd manual capacity 'A disk fills up'"

      # Then not even the alarm can be raised.
      - alert: EtcdNoMajorityWrites
        expr: |
          sum(max by (instance) (up{job="etcd"}) unless on (instance) last_over_time(etcd_server_is_learner{job="etcd"}[7d]) == 1)
            - (sum(max by (instance) (trioetcd_disk_aside{job="etcd"}) unless on (instance) etcd_server_is_learner{job="etcd"} == 1) > 0)
            <= count(max by (instance) (up{job="etcd"}) unless on (instance) last_over_time(etcd_server_is_learner{job="etcd"}[7d]) == 1) / 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "too many voters are down or out of disk space; not even deletions work"
          remedy: "start the members that are down, or enlarge the full disks; trioetcd ctl doctor names them"
          manual: "trioetcd manual capacity 'A disk fills up'"

      # The histograms of EtcdSlowLog count a sync only when it returns.
      - alert: EtcdDiskStalled
        expr: max by (instance) (trioetcd_disk_stalled_seconds{job="etcd"}) > 5
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "a disk of {{ $labels.instance }} hangs or fails"
          remedy: "check its disk or volume, and stop no other member until it responds"
          manual: "trioetcd manual capacity 'A slow disk'"

      # The others' index is from a while ago, because members are not scraped at the same moment.
      # Only logs of the same lineage are compared.  etcd reports none, so a cluster with members of
      # etcd is one group, and a machine that has no leader or no peers is compared with nothing.
      - alert: EtcdMemberStuck
        expr: |
          (
            etcd_server_proposals_applied_total{job="etcd"} * on (instance) group_left (origin)
              topk by (instance) (1, trioetcd_origin_info{job="etcd"} unless on (instance) trioetcd_cluster_etcd_members{job="etcd"} > 0)
            or on (instance) etcd_server_proposals_applied_total{job="etcd"}
          ) < on (origin) group_left () max by (origin) (
            (
              min_over_time(etcd_server_proposals_applied_total{job="etcd"}[2m]) * on (instance) group_left (origin)
                topk by (instance) (1, trioetcd_origin_info{job="etcd"} unless on (instance) trioetcd_cluster_etcd_members{job="etcd"} > 0)
              or on (instance) min_over_time(etcd_server_proposals_applied_total{job="etcd"}[2m])
            )
            and on (instance) etcd_server_proposals_applied_total{job="etcd"}
            unless on (instance) etcd_server_has_leader{job="etcd"} == 0
            unless on (instance) sum by (instance) (max by (instance, Remote) (etcd_network_known_peers{job="etcd"})) == 1
          )
          and on (instance) changes(etcd_server_proposals_applied_total{job="etcd"}[2m]) == 0
          and on (instance) etcd_server_has_leader{job="etcd"} == 1
          unless on (instance) sum by (instance) (max by (instance, Remote) (etcd_network_known_peers{job="etcd"})) == 1
          unless on (instance) (trioetcd_disk_stalled_seconds{job="etcd"} > 5 or trioetcd_disk_aside{job="etcd"} > 0)
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} knows a leader, but does not apply what the others have applied"
          remedy: "trioetcd ctl doctor; stop no other member until it has caught up"
          manual: "trioetcd manual troubleshooting 'The cluster is slow or overloaded'"

      - alert: EtcdDiskNotMeasured
        expr: trioetcd_disk_check_failed{job="etcd"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot measure its free disk space"
          remedy: "its log has the error; check that its data directory is mounted"
          manual: "trioetcd manual capacity 'A disk fills up'"

      - alert: EtcdCertificateReloadFailed
        expr: trioetcd_tls_reload_failed{job="etcd"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot load {{ $labels.files }}, and would not start again"
          remedy: "do not restart it; its log has the cause; copy a certificate together with its key"
          manual: "trioetcd manual security 'Renew certificates'"

      # A short-lived certificate counts only in the last tenth of its life.
      - alert: EtcdCertificateExpiresSoon
        expr: >-
          trioetcd_tls_certificate_expiry_timestamp_seconds{job="etcd"} - time() < 28 * 86400
          unless trioetcd_tls_certificate_expiry_timestamp_seconds{job="etcd"} - time()
            > trioetcd_tls_certificate_lifetime_seconds{job="etcd"} / 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.file }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          remedy: "renew the certificate, or replace the CA; members load new files without a restart"
          manual: "trioetcd manual security 'Renew certificates'"

      - alert: EtcdCertificateExpiring
        expr: >-
          trioetcd_tls_certificate_expiry_timestamp_seconds{job="etcd"} - time() < 3 * 86400
          unless trioetcd_tls_certificate_expiry_timestamp_seconds{job="etcd"} - time()
            > trioetcd_tls_certificate_lifetime_seconds{job="etcd"} / 10
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.file }} of {{ $labels.instance }} has expired, or expires within three days"
          remedy: "renew the certificate, or replace the CA; after the expiry, new connections fail"
          manual: "trioetcd manual security 'Renew certificates'"

      - alert: EtcdClientCertificateExpiresSoon
        expr: trioetcd_client_certificate_expiry_timestamp_seconds{job="etcd"} - time() < 28 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the certificate of a client of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          remedy: "trioetcd ctl clients names the client; renew its certificate, and restart it unless it reconnects by itself"
          manual: "trioetcd manual monitoring 'Clients'"

      - alert: EtcdClientCertificateInvalid
        expr: trioetcd_clients_with_invalid_certificate{job="etcd"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} would reject a connected client at its next connection"
          remedy: "trioetcd ctl clients names the client; give it a valid certificate, and restart it unless it reconnects by itself"
          manual: "trioetcd manual monitoring 'Clients'"

      - alert: EtcdClientRejected
        expr: trioetcd_clients_locked_out{job="etcd"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejects a client that used to work"
          remedy: "trioetcd ctl clients says which and why; give it the current password, certificate or CA file"
          manual: "trioetcd manual monitoring 'Clients'"

      - alert: EtcdNoLeader
        expr: etcd_server_has_leader{job="etcd"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows of no leader, and writes wait"
          remedy: "start members until more than half of them run and reach each other"
          manual: "trioetcd manual troubleshooting 'The cluster does not respond'"

      - alert: EtcdManyLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total{job="etcd"}[15m]) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has seen {{ $value }} changes of leader in 15 minutes"
          remedy: "look at disks and network; raise the election timeout if they cannot be better"
          manual: "trioetcd manual capacity 'A slow disk'"

      - alert: EtcdSlowLog
        expr: |
          histogram_quantile(0.99, sum by (instance, le) (
            rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd"}[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the log of {{ $labels.instance }} takes {{ $value }} s to sync"
          remedy: "give the member a faster disk, or its log a disk of its own"
          manual: "trioetcd manual capacity 'A slow disk'"

      - alert: EtcdSlowDatabase
        expr: |
          histogram_quantile(0.99, sum by (instance, le) (
            rate(etcd_disk_backend_commit_duration_seconds_bucket{job="etcd"}[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "commits of {{ $labels.instance }} take {{ $value }} s"
          remedy: "give the member a faster disk"
          manual: "trioetcd manual capacity 'A slow disk'"

      # The database of a replica does not count towards the quota.
      - alert: EtcdDatabaseNearlyFull
        expr: |
          etcd_mvcc_db_total_size_in_bytes{job="etcd"}
            / (etcd_server_quota_backend_bytes{job="etcd"} > 0) > 0.8
          unless on (instance) etcd_server_is_learner{job="etcd"} == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has used {{ $value | humanizePercentage }} of its quota"
          remedy: "trioetcd ctl doctor says whether old revisions or live keys fill it"
          manual: "trioetcd manual capacity 'What fills the database'"

      - alert: EtcdDiskNearlyFull
        expr: |
          trioetcd_disk_room_bytes{job="etcd"}
            < clamp_max(trioetcd_disk_size_bytes{job="etcd"} / 10, 2 ^ 30)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "the {{ $labels.directory }} disk of {{ $labels.instance }} has room for {{ $value | humanize1024 }}B of writes"
          remedy: "free space on that disk or enlarge it; trioetcd ctl doctor"
          manual: "trioetcd manual capacity 'A disk fills up'"

      - alert: EtcdNoSpaceToDefragment
        expr: |
          trioetcd_disk_free_bytes{job="etcd", directory="data"} - 2 ^ 23
            < ignoring (directory) etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no disk space for a defragmentation or a snapshot from the leader"
          remedy: "free space on its disk or enlarge it, until a second copy of the database fits"
          manual: "trioetcd manual capacity 'What a member needs'"

      - alert: EtcdDiskFillingUp
        expr: predict_linear(trioetcd_disk_room_bytes{job="etcd"}[1h], 4 * 3600) < 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "at this rate the {{ $labels.directory }} disk of {{ $labels.instance }} stops writes within four hours"
          remedy: "find what fills it; trioetcd ctl doctor"
          manual: "trioetcd manual capacity 'A disk fills up'"

      - alert: EtcdDatabaseMostlyFree
        expr: |
          etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd"}
            / etcd_mvcc_db_total_size_in_bytes{job="etcd"} < 0.5
          and etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd"} > 100e6
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "less than half of the database file of {{ $labels.instance }} is in use"
          remedy: "trioetcd ctl defrag"
          manual: "trioetcd manual capacity 'Keep it from filling'"

      - alert: EtcdBackupStopped
        expr: |
          max(trioetcd_backup_lag_seconds{job="etcd"})
            > 60 + (max(trioetcd_backup_interval_seconds{job="etcd"}) or vector(0))
          or (count(trioetcd_backup_info{job="etcd"})
            unless count(trioetcd_backup_lag_seconds{job="etcd"}))
        for: 3m
        labels: {severity: critical}
        annotations:
          # The leader is not a label, because each election would then restart the alert.
          summary: >-
            {{ with query `trioetcd_backup_lag_seconds{job="etcd"}` }}the continuous backup of
            {{ . | first | label "instance" }} is more than a minute behind{{ else }}no leader writes the continuous backup{{ end }}
          remedy: "trioetcd ctl doctor"
          manual: "trioetcd manual backup 'Notice when it stops'"

      # A voter fails its own check, or has another destination or key than the leader, or has
      # listed the destination without finding the leader's archive.
      - alert: EtcdBackupCannotTakeOver
        expr: |
          count by (instance) (
            trioetcd_backup_error{job="etcd",activity=~"listing|writing"}
            or (etcd_server_is_learner{job="etcd"}
              and on () trioetcd_backup_lag_seconds{job="etcd"}
              unless on (instance) (trioetcd_backup_info{job="etcd"} and on (destination, key) (
                trioetcd_backup_info{job="etcd"} and on (instance) trioetcd_backup_lag_seconds{job="etcd"})))
            or (trioetcd_backup_listing_age_seconds{job="etcd"}
              < scalar(max(trioetcd_backup_history_seconds{job="etcd"}))
              unless on (instance) (trioetcd_backup_listed_history{job="etcd"}
                and on (history) trioetcd_backup_history_seconds{job="etcd"})))
          unless on (instance) etcd_server_is_learner{job="etcd"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not continue the backup if it became the leader"
          remedy: "trioetcd ctl doctor"
          manual: "trioetcd manual backup 'Notice when it stops'"

      - alert: EtcdBackupFailing
        expr: increase(trioetcd_backup_failures_total{job="etcd"}[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps failing to reach the backup's destination or to remove old files"
          remedy: "trioetcd ctl doctor"
          manual: "trioetcd manual backup 'Notice when it stops'"

      - alert: EtcdSlowNetwork
        expr: |
          histogram_quantile(0.99, sum by (instance, To, le) (
            rate(etcd_network_peer_round_trip_time_seconds_bucket{job="etcd"}[5m]))) > 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "a round trip from {{ $labels.instance }} to member {{ $labels.To }} takes {{ $value }} s"
          remedy: "look at the network, or raise heartbeat interval and election timeout on all members"
          manual: "trioetcd manual capacity 'A slow network'"

      - alert: EtcdFailedProposals
        expr: rate(etcd_server_proposals_failed_total{job="etcd"}[15m]) * 900 > 5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has failed {{ $value }} writes in 15 minutes"
          remedy: "trioetcd ctl doctor"
          manual: "trioetcd manual troubleshooting 'The cluster does not respond'"

      - alert: EtcdLongSteps
        expr: sum by (instance) (max by (instance, kind) (rate(trioetcd_long_steps_total{job="etcd"}[5m]))) > 1
        for: 15m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} often blocks all its clients for more than 20 ms"
          remedy: "trioetcd ctl doctor says which work does it"
          manual: "trioetcd manual monitoring 'Slow requests'"

      - alert: EtcdMoveUnfinished
        expr: trioetcd_cluster_etcd_members{job="etcd"} > 0
        for: 3d
        labels: {severity: info}
        annotations:
          summary: "{{ $value }} members of the cluster still run Go's etcd"
          remedy: "finish the move, or go back"
          manual: "trioetcd manual migration"
