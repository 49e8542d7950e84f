# Alert rules for queues and schedules.  The job that scrapes `trioetcd ctl job-metrics` is called
# `etcd-jobs`.  Adjust the times to your application.
groups:
  - name: etcd-jobs
    rules:
      # Items from a plain put or an older release have no age, but their revision identifies them.
      - alert: EtcdQueueStuck
        expr: >-
          max by (prefix, queue) (
            trioetcd_queue_oldest_age_seconds > 15 * 60
            or (trioetcd_queue_oldest_revision > 0) == trioetcd_queue_oldest_revision offset 15m)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "an item of the queue {{ $labels.prefix }}{{ $labels.queue }} has waited for more than 15 minutes"
          remedy: "trioetcd ctl queue list shows whether items are running; start, restart or add workers"
          manual: "trioetcd manual troubleshooting 'A queue does not drain'"

      # The time counts from when the job was due, so the rule suits any period.
      - alert: EtcdJobNotSucceeded
        expr: >-
          max by (prefix, schedule) (
            trioetcd_schedule_overdue_seconds > 60 * 60 unless trioetcd_schedule_paused == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the job {{ $labels.prefix }}{{ $labels.schedule }} has been due for {{ $value | humanizeDuration }} without a success"
          remedy: "trioetcd ctl schedule list shows its errors; fix the cause, and start the job with trioetcd ctl schedule run"
          manual: "trioetcd manual troubleshooting 'A scheduled job does not run'"

      - alert: EtcdJobMetricsMissing
        expr: up{job="etcd-jobs"} == 0 or absent(up{job="etcd-jobs"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "queues and schedules are not monitored"
          remedy: "start trioetcd ctl job-metrics, or look at the errors that it prints"
          manual: "trioetcd manual monitoring 'Queues and schedules'"
