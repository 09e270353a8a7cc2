# Example alert rules for Prometheus. They assume one scrape job for each agent, with all its replicas as targets,
# in all its cells.
#
# Each `runbook_url` is a path in the repository. To get links, set the external label `actonce_docs` to the address
# under which its files can be read. The thresholds suit an interactive agent: adjust them to yours.
groups:
  - name: actonce-mesh
    rules:
      - alert: ActonceTasksFailing
        expr: sum by (job, kind) (increase(actonce_tasks_finished_total{outcome=~"failed|set aside"}[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: Tasks of kind {{ $labels.kind }} failed for good in the last 15 minutes.
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncetasksfailing"

      - alert: ActonceDeadLetters
        expr: sum by (job, kind) (max by (job, kind, outcome) (actonce_mesh_dead_letters{outcome!="cancelled"})) > 0
        for: 1h
        labels:
          severity: info
        annotations:
          summary: "{{ $value }} dead letters of kind {{ $labels.kind }} wait for a retry or a drop."
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncedeadletters"

      - alert: ActonceEffectsInDoubt
        expr: max by (job) (actonce_mesh_doubts) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} side effects are in doubt and may need an operator."
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actonceeffectsindoubt"

      - alert: ActoncePostsSkipped
        expr: max by (job) (actonce_mesh_skipped_posts) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} in-doubt posts were skipped and may be missing."
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncepostsskipped"

      - alert: ActonceScheduleBlocked
        expr: max by (job) (actonce_mesh_blocked_schedules) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} schedules stand still behind an unfinished occurrence."
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncescheduleblocked"

      - alert: ActonceSinkFailing
        expr: sum by (job, sink) (increase(actonce_post_errors_total[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Posts to sink {{ $labels.sink }} keep failing.
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncesinkfailing"

      - alert: ActonceWaitingOutOutage
        expr: max by (job, kind) (max_over_time(actonce_mesh_outage_tasks[2m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} tasks of kind {{ $labels.kind }} wait for a service that is down."
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncewaitingoutoutage"

      - alert: ActonceQueueOld
        expr: max by (job, kind) (actonce_mesh_queue_age_seconds) > 300
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A task of kind {{ $labels.kind }} has waited {{ $value | humanizeDuration }} to start.
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncequeueold"

      - alert: ActonceTakeoversRecurring
        expr: sum by (job) (increase(actonce_takeovers_total[10m])) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: Failovers have recurred for 30 minutes.
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncetakeoversrecurring"

      - alert: ActonceMeshSplit
        expr: |
          count by (job, cell) (actonce_info{role="member"})
            > min by (job, cell) (actonce_members * on (job, instance) group_left (cell) actonce_info{role="member"})
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Replicas are up but do not see each other. Unguarded tasks may run twice.
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncemeshsplit"

      - alert: ActonceUnderReplicated
        expr: max by (job) (actonce_mesh_under_replicated) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Some data has fewer copies than there are replicas. Do not remove a replica.
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actonceunderreplicated"

  - name: actonce-replica
    rules:
      - alert: ActonceReplicaDown
        expr: up == 0 and on (job) max_over_time(actonce_info[1d])
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncereplicadown"

      - alert: ActonceCannotAct
        expr: actonce_may_act == 0 and on (job, instance) actonce_info{role="member"}
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} claims no tasks and sends no side effects."
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncecannotact"

      - alert: ActonceDegraded
        expr: actonce_degraded > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} health warnings."
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncedegraded"

      - alert: ActonceReplicationLag
        expr: avg_over_time(actonce_replication_lag_seconds[5m]) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} lags behind replica {{ $labels.peer }}."
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncereplicationlag"

      - alert: ActonceEngineStalled
        expr: increase(actonce_engine_stall_seconds_total[10m]) > 1
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} stood still for {{ $value | humanizeDuration }} in the last 10 minutes."
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actonceenginestalled"

      - alert: ActonceRefusingTasks
        expr: increase(actonce_admission_refused_total[5m]) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} refuses new tasks at the limit {{ $labels.limit }}."
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncerefusingtasks"

      - alert: ActonceNearLimit
        expr: actonce_admission_used > 0.8 * actonce_admission_allowed
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is near the limit {{ $labels.limit }}."
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncenearlimit"

      - alert: ActonceDataMissing
        expr: actonce_archive_damaged_rows > 0 or actonce_blobs_missing > 0 or actonce_archive_complete == 0
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} lacks stored data that no peer has supplied."
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncedatamissing"

  - name: actonce-cells
    rules:
      - alert: ActonceCellWithoutSlots
        expr: max by (job, cell) (actonce_cell_hash_slots * on (job, instance) group_left (cell) actonce_info) == 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Cell {{ $labels.cell }} has no hash slots, and runs nothing."
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncecellwithoutslots"

      - alert: ActonceSplitUnfinished
        expr: max by (job) (actonce_cell_split) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: A split began over an hour ago, and has not finished.
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncesplitunfinished"

      - alert: ActonceSplitFrozen
        expr: max by (job) (actonce_cell_split{phase="frozen"}) > 0
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: A split is stuck at its switch. No cell serves the moving conversations.
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncesplitfrozen"

      - alert: ActonceDirectoryUnusable
        expr: actonce_cell_directory_usable == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot use the directory of its cells."
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncedirectoryunusable"

      - alert: ActonceCellUnreachable
        expr: max by (job, to) (actonce_cell_unreachable) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Cell {{ $labels.to }} does not answer another cell."
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actoncecellunreachable"

      - alert: ActonceErrandsWaiting
        expr: max by (job, to) (actonce_cell_errands) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Another cell has {{ $value }} queued calls to cell {{ $labels.to }}."
          runbook_url: "{{ $externalLabels.actonce_docs }}runtime/docs/operations/runbook.md#actonceerrandswaiting"
