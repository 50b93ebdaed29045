# Starts a program that calls `run_due`, as often as a retry should be possible.
apiVersion: batch/v1
kind: CronJob
metadata: { name: billing }
spec:
  schedule: "*/2 * * * *"
  concurrencyPolicy: Allow # overlapping processes share the work
  jobTemplate:
    spec:
      backoffLimit: 0 # the next process retries
      template:
        spec:
          restartPolicy: Never
          containers:
            - { name: billing, image: billing, envFrom: [{ secretRef: { name: database } }] }
