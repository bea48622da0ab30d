# A soak on many machines: each pod of this Indexed Job is one shard. It needs Kubernetes 1.33, an
# image that has `chaos` in its path, and a claim `soak-reports` that all pods can write.
#
#   kubectl create -f soak-job.yaml
#   reports merge /reports/JOB/* --out night     # afterwards, where the volume is mounted
apiVersion: batch/v1
kind: Job
metadata:
  generateName: soak-
spec:
  completionMode: Indexed
  # The number of shards stands here twice, and once more in `--shard`.
  completions: 16
  parallelism: 16
  # A shard that fails does not end the others.
  backoffLimitPerIndex: 2
  podFailurePolicy:
    rules:
      # A pod that was evicted starts again with fresh seeds. Its folder keeps the earlier runs.
      - action: Ignore
        onPodConditions:
          - type: DisruptionTarget
      # Wrong usage is wrong in every shard.
      - action: FailJob
        onExitCodes: { containerName: chaos, operator: In, values: [64] }
      # A bug, an unknown verdict and a failure of the harness are results. A retry that passes
      # would hide them.
      - action: FailIndex
        onExitCodes: { containerName: chaos, operator: In, values: [1, 2, 3] }
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: chaos
          image: registry.example/chaos:COMMIT
          command: [chaos, soak]
          args:
            - --for=8h
            - --shard=$(SHARD)/16
            - --jobs=2
            - --report=/reports/$(JOB)/$(SHARD)
          env:
            - name: JOB
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['batch.kubernetes.io/job-name']
            - name: SHARD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.annotations['batch.kubernetes.io/job-completion-index']
          resources:
            requests: { cpu: "2", memory: 2Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: reports, mountPath: /reports }
      volumes:
        - name: reports
          persistentVolumeClaim: { claimName: soak-reports }
