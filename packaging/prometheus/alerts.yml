# Alert rules for meshstore; docs/reference/alerts.md says how to install them.
#
# The name of the scrape job must contain "meshstore". Targets with the same labels job, namespace and cluster are one cluster;
# the last two are optional. `runbook` is a path in meshstore's source tree.

groups:
  - name: meshstore
    interval: 15s
    rules:
      # Two settings of cluster.toml that nodes do not export. Change them here if you change them there.
      - record: meshstore:backup_every_seconds
        expr: vector(86400)
      - record: meshstore:keep_entries
        expr: vector(50000)
      # How long a message may wait for its consumer.
      - record: meshstore:old_mail_seconds
        expr: vector(900)
      # How long a mailbox is reported after it has lost mail.
      - record: meshstore:lost_mail_seconds
        expr: vector(600)

      # 1 on a leader that a quorum has responded to lately. A leader that is cut off keeps calling itself leader.
      - record: meshstore:leads
        expr: meshstore_is_leader == 1 and meshstore_data_age_seconds < 5
      # The leader lists the members that have responded to it since its election, also those that service discovery has dropped.
      - record: meshstore:listed_members
        expr: |
          max by (job, namespace, cluster) (count without (member) (meshstore_member_lag_entries) and meshstore:leads)
      - record: meshstore:targets
        expr: count by (job, namespace, cluster) (up{job=~".*meshstore.*"})
      - record: meshstore:members
        expr: meshstore:targets > meshstore:listed_members or meshstore:listed_members
      - record: meshstore:ready_nodes
        expr: sum by (job, namespace, cluster) (meshstore_ready)

      - alert: MeshstoreQuorumLost
        # The range keeps a cluster in sight whose targets have all vanished. If Prometheus misses only the leader, the other
        # nodes are ready, and are a majority.
        expr: |
          max_over_time(meshstore:targets[1d])
          unless on (job, namespace, cluster) meshstore:leads
          unless meshstore:ready_nodes > max_over_time(meshstore:targets[1h]) / 2
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No node of {{ $labels.job }} {{ $labels.namespace }} {{ $labels.cluster }} is seen to lead with a quorum.
          runbook: docs/guides/runbooks/connection-lost.md

      - alert: MeshstoreQuorumAtRisk
        expr: meshstore:ready_nodes <= meshstore:members / 2 + 1 and meshstore:members > 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: >-
            Only {{ $value }} nodes of {{ $labels.job }} {{ $labels.namespace }} {{ $labels.cluster }} are ready. One more
            failure stops the cluster.
          runbook: docs/guides/runbooks/connection-lost.md

      - alert: MeshstoreNodeDown
        expr: up{job=~".*meshstore.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not respond to Prometheus."
          runbook: docs/guides/runbooks/connection-lost.md

      - alert: MeshstoreNodeMissing
        # The range remembers a leader that has vanished: its successor does not list it.
        expr: max_over_time(meshstore:listed_members[1h]) - meshstore:targets > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            Prometheus has no target for {{ $value }} of the members of {{ $labels.job }} {{ $labels.namespace }}
            {{ $labels.cluster }}.
          runbook: docs/reference/alerts.md#a-node-is-missing

      - alert: MeshstoreNotScraped
        expr: absent(meshstore:targets)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No job with "meshstore" in its name has a target.
          runbook: docs/reference/alerts.md#a-node-is-missing

      - alert: MeshstoreNodeNotReady
        expr: meshstore_ready == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs but cannot serve calls; its /readyz says why."
          runbook: docs/guides/monitoring.md#health

      - alert: MeshstoreFrequentElections
        # Counts changes, not terms, since a new node jumps to the cluster's term. A rolling restart of five nodes makes up to five.
        expr: max by (job, namespace, cluster) (changes(meshstore_term[10m])) > 5
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.job }} {{ $labels.namespace }} {{ $labels.cluster }} had at least {{ $value }} elections in ten minutes.
          runbook: docs/reference/alerts.md#frequent-elections

      - alert: MeshstoreMemberBehind
        expr: meshstore_member_lag_entries > scalar(meshstore:keep_entries) / 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.member }} is {{ $value }} entries behind its leader {{ $labels.instance }}.
          runbook: docs/reference/alerts.md#a-member-is-behind

      - alert: MeshstoreClockWrong
        expr: meshstore_clock_skew_seconds > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} from the cluster's time.
          runbook: docs/reference/alerts.md#a-wrong-clock

      - alert: MeshstoreStateDiverged
        # The range keeps the alert while the node restarts to rebuild itself, and across a change of the leader.
        expr: max_over_time(meshstore_state_diverged[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has found that replicas hold different data."
          runbook: docs/reference/alerts.md#replicas-differ

      - alert: MeshstoreWritesRefused
        expr: max by (job, namespace, cluster) (meshstore_writes_refused) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.job }} {{ $labels.namespace }} {{ $labels.cluster }} lacks disk space, and refuses writes that grow the
            data.
          runbook: docs/guides/runbooks/out-of-space.md

      - alert: MeshstoreDiskShort
        expr: meshstore_disk_alarm > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} is {{ if eq $value 2.0 }}full{{ else }}short of space{{ end }}.
          runbook: docs/guides/runbooks/out-of-space.md

      - alert: MeshstoreDiskSlow
        expr: histogram_quantile(0.99, rate(meshstore_log_sync_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: One in 100 syncs of the log on {{ $labels.instance }} takes {{ $value | humanizeDuration }} or longer.
          runbook: docs/reference/alerts.md#a-slow-disk

      # All nodes report on backups, from the replicated state. Only the leader's report is sure to be current.
      - alert: MeshstoreBackupFailing
        expr: max by (job, namespace, cluster) (meshstore_backup_failures and meshstore:leads) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Scheduled backups of {{ $labels.job }} {{ $labels.namespace }} {{ $labels.cluster }} fail.
          runbook: docs/reference/alerts.md#backups

      - alert: MeshstoreBackupTooOld
        expr: min by (job, namespace, cluster) (meshstore_backup_age_seconds) > 2 * scalar(meshstore:backup_every_seconds)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.job }} {{ $labels.namespace }} {{ $labels.cluster }} has made no backup for
            {{ $value | humanizeDuration }}.
          runbook: docs/reference/alerts.md#backups

      - alert: MeshstoreBackupDamaged
        expr: max by (job, namespace, cluster) (meshstore_backup_trial_failed and meshstore:leads) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A backup of {{ $labels.job }} {{ $labels.namespace }} {{ $labels.cluster }} could not be restored in a trial.
          runbook: docs/reference/alerts.md#backups

      - alert: MeshstoreBackupNotTried
        expr: max by (job, namespace, cluster) (meshstore_backup_trial_hindered and meshstore:leads) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The last trial restore of {{ $labels.job }} {{ $labels.namespace }} {{ $labels.cluster }} could not be run.
          runbook: docs/reference/alerts.md#backups

      - alert: MeshstoreKeyMissing
        expr: meshstore_key_missing > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} could not start again, since a master key is missing or cannot be read."
          runbook: docs/guides/encryption.md#a-missing-or-wrong-key

      - alert: MeshstoreErasureStuck
        expr: max by (job, namespace, cluster) (meshstore_erasure_pending_seconds) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: An erasure of {{ $labels.job }} {{ $labels.namespace }} {{ $labels.cluster }} has not finished within an hour.
          runbook: docs/guides/erasure.md#troubleshooting-a-stalled-erasure

      - alert: MeshstoreCertificateExpiring
        expr: meshstore_certificate_expiry_seconds < 14 * 86400 unless meshstore_certificate_renewal_seconds > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.
          runbook: docs/guides/security.md#changing-certificates-and-tokens

      - alert: MeshstoreIssuerUnreachable
        expr: meshstore_issuers_unreachable > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} cannot fetch the keys of an issuer of tokens.
          runbook: docs/guides/identities.md#keys

      # As with backups, only the leader's report on meshes and mailboxes is sure to be current.
      - alert: MeshstoreEnginesAbsent
        # Nodes that have never joined do not count, since a mesh need not have engines.
        expr: |
          max by (job, namespace, cluster) (
            sum without (state, drained) (meshstore_mesh_nodes{state=~"failed|left", drained="false"}) and meshstore:leads
          ) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value }} of the mesh engines of {{ $labels.job }} {{ $labels.namespace }} {{ $labels.cluster }} failed or left.
          runbook: docs/reference/alerts.md#absent-engines

      - alert: MeshstoreMeshDown
        expr: max by (job, namespace, cluster) (meshstore_meshes{health="down"} and ignoring (health) meshstore:leads) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A mesh of {{ $labels.job }} {{ $labels.namespace }} {{ $labels.cluster }} has lost all its engines.
          runbook: docs/reference/alerts.md#absent-engines

      - alert: MeshstoreMeshSplit
        expr: max by (job, namespace, cluster) (meshstore_meshes{health="split"} and ignoring (health) meshstore:leads) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            In a mesh of {{ $labels.job }} {{ $labels.namespace }} {{ $labels.cluster }}, some engines have no path to others.
          runbook: docs/reference/alerts.md#a-split-mesh

      - alert: MeshstoreMailOld
        expr: |
          max by (job, namespace, cluster, mailbox) (meshstore_queue_oldest_age_seconds and ignoring (mailbox) meshstore:leads)
          > scalar(meshstore:old_mail_seconds)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            A message in the mailbox {{ $labels.mailbox }} of {{ $labels.job }} {{ $labels.namespace }} {{ $labels.cluster }} has
            waited for {{ $value | humanizeDuration }}.
          runbook: docs/reference/alerts.md#old-mail

      - alert: MeshstoreMailParked
        # The age of the oldest message leaves out parked ones.
        expr: max by (job, namespace, cluster, mailbox) (meshstore_queue_parked and ignoring (mailbox) meshstore:leads) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            No path leads to the destination of {{ $value }} of the messages in the mailbox {{ $labels.mailbox }} of
            {{ $labels.job }} {{ $labels.namespace }} {{ $labels.cluster }}.
          runbook: docs/reference/alerts.md#old-mail

      - alert: MeshstoreDeadLetters
        expr: |
          max by (job, namespace, cluster, mailbox) (meshstore_queue_dead_letters and ignoring (mailbox) meshstore:leads) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            The mailbox {{ $labels.mailbox }} of {{ $labels.job }} {{ $labels.namespace }} {{ $labels.cluster }} holds dead
            letters ({{ $value }}).
          runbook: docs/reference/alerts.md#dead-letters

      - alert: MeshstoreMailDropped
        expr: |
          min by (job, namespace, cluster, mailbox) (meshstore_queue_loss_age_seconds and ignoring (mailbox) meshstore:leads)
          < scalar(meshstore:lost_mail_seconds)
        labels: {severity: warning}
        annotations:
          summary: >-
            The mailbox {{ $labels.mailbox }} of {{ $labels.job }} {{ $labels.namespace }} {{ $labels.cluster }} has dropped a
            message or missed a publication, {{ $value | humanizeDuration }} ago.
          runbook: docs/reference/alerts.md#dropped-mail
