# Prometheus rules for fence. The first seven use the gauges of `fence dashboard`, and the others
# use the metrics of the replicas.
#
# `last_over_time` bridges missed scrapes and restarts. A job's counters start at zero when a
# replica first schedules or tries it, so `increase` sees its first failure. The `unless` clauses
# cover a failure before that replica's first scrape.
#
# `FenceStatusUnknown` fires for one day after the gauges of a label have gone, whether its shard is
# down or was removed.
groups:
  - name: fence
    rules:
      - alert: FenceWorkUnfinished
        expr: max by (fence, job_name) (last_over_time(fence_job_unfinished[10m])) > 0
        labels: { severity: page }
        annotations: { summary: "Required work was given up or missed. See `fence unfinished`." }

      - alert: FenceJobOverdue
        expr: max by (fence, job_name) (last_over_time(fence_job_overdue[10m])) > 0
        labels: { severity: page }
        annotations: { summary: "The job is late, hangs or keeps failing. See `fence jobs`." }

      # Every other reason for which `fence status --check` fails. The job's next success ends it,
      # so `for` waits for that.
      - alert: FenceJobGivenUp
        expr: |
          max by (fence, job_name) (last_over_time(fence_job_needs_operator[10m])) > 0
          unless on (fence, job_name) last_over_time(fence_job_unfinished[10m]) > 0
          unless on (fence, job_name) last_over_time(fence_job_overdue[10m]) > 0
        for: 5m
        labels: { severity: page }
        annotations: { summary: "No success since work was given up. See `fence jobs`." }

      - alert: FenceNoJobs
        expr: max by (fence) (last_over_time(fence_jobs[10m])) == 0
        for: 10m
        labels: { severity: page }
        annotations: { summary: "The database has no job. Check that the scheduler is started." }

      - alert: FenceStatusUnknown
        expr: |
          absent_over_time(fence_jobs[10m])
          or (max by (fence) (last_over_time(fence_jobs{fence!=""}[1d]))
            unless max by (fence) (last_over_time(fence_jobs[10m])))
        labels: { severity: page }
        annotations: { summary: "`fence dashboard` or its database is down." }

      # It needs no known cause. To exempt jobs that wait for days on purpose, add a matcher to the
      # gauge, as in `fence_job_oldest_work_age_seconds{job_name!~"await_signature|dunning"}`.
      - alert: FenceWorkOld
        expr: |
          max by (fence, job_name) (last_over_time(fence_job_oldest_work_age_seconds[10m])) > 86400
        labels: { severity: ticket }
        annotations: { summary: "Required work has not advanced for a day. See `fence status`." }

      - alert: FenceJobPaused
        expr: max by (fence, job_name) (last_over_time(fence_job_paused[10m])) > 0
        for: 1d
        labels: { severity: ticket }
        annotations: { summary: "The job has been paused for a day. See `fence jobs`." }

      - alert: FenceJobFailing
        expr: |
          count by (fence, job_name) (
            increase(fence_runs_total{outcome=~"failed|panicked"}[15m]) > 0
            or (fence_runs_total{outcome=~"failed|panicked"} > 0
              unless last_over_time(fence_runs_total[1d] offset 15m))
            or increase(fence_start_failures_total[15m]) > 0
            or (fence_start_failures_total > 0
              unless last_over_time(fence_start_failures_total[1d] offset 15m))
            or increase(fence_given_up_total[15m]) > 0
            or (fence_given_up_total > 0
              unless last_over_time(fence_given_up_total[1d] offset 15m)))
        labels: { severity: ticket }
        annotations: { summary: "A run or a list failed, or a list lost most jobs. See the log." }

      - alert: FenceLeaseLost
        expr: |
          count by (fence, job_name) (
            increase(fence_leases_lost_total[15m]) > 0
            or (fence_leases_lost_total > 0
              unless last_over_time(fence_leases_lost_total[1d] offset 15m))
            or increase(fence_takeovers_total[15m]) > 0
            or (fence_takeovers_total > 0
              unless last_over_time(fence_takeovers_total[1d] offset 15m)))
        labels: { severity: ticket }
        annotations: { summary: "A run crashed or lost its lease." }

      - alert: FenceCommitUnknown
        expr: |
          count by (fence, job_name) (
            increase(fence_unknown_commits_total[15m]) > 0
            or (fence_unknown_commits_total > 0
              unless last_over_time(fence_unknown_commits_total[1d] offset 15m)))
        labels: { severity: page }
        annotations: { summary: "A commit's outcome is unknown. Check the job's rows." }

      - alert: FenceTokenSetBack
        expr: |
          count by (fence, job_name) (
            increase(fence_token_setbacks_total[15m]) > 0
            or (fence_token_setbacks_total > 0
              unless last_over_time(fence_token_setbacks_total[1d] offset 15m)))
        labels: { severity: page }
        annotations: { summary: "The database has lost commits. Follow the steps in incidents.md." }
