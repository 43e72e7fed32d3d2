{{- $backup := list . "backup" -}}
{{- with .Values.backup -}}
{{- if and .s3 .claim }}{{ fail "set backup.s3 or backup.claim, not both" }}{{ end -}}
{{- if or .s3 .claim -}}
{{- $location := default "/var/lib/neokv/backups" .s3 -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "neokv.setName" (printf "%s-backup" $.Release.Name) }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "neokv.selector" $backup | nindent 4 }}
spec:
  schedule: {{ required "set backup.schedule; --reuse-values leaves out the chart's new defaults" .schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A pod that never starts would hold up all later backups.
      activeDeadlineSeconds: {{ int64 .deadlineSeconds }}
      # Another backup does not help with wrong options (2), a corrupt file (5) or failed pruning.
      podFailurePolicy:
        rules:
          - action: FailJob
            onExitCodes: {containerName: create, operator: In, values: [2, 5]}
          {{- if .prune }}
          - action: FailJob
            onExitCodes: {containerName: prune, operator: NotIn, values: [0]}
          {{- end }}
      template:
        metadata:
          labels: {{- include "neokv.podLabels" $backup | nindent 12 }}
          annotations: {{ toJson .podAnnotations }}
        spec:
          {{- include "neokv.pod" $backup | nindent 10 }}
            - name: data
              {{- if .claim }}
              persistentVolumeClaim: {claimName: {{ quote .claim }}}
              {{- else }}
              emptyDir: {}
              {{- end }}
          nodeSelector: {{ toJson .nodeSelector }}
          restartPolicy: Never
          # Pruning runs only if the backup is intact.
          {{ ternary "initContainers" "containers" .prune }}:
            - name: create
              {{- include "neokv.container" $backup | nindent 14 }}
              command: [neoctl, backup, create]
              args:
                - {{ quote $location }}
                - --verify
                - --fallback-stores={{ include "neokv.domain" (list $ "store") }}:8110
                {{- range .extraArgs }}
                - {{ quote . }}
                {{- end }}
          {{- if .prune }}
          containers:
            - name: prune
              {{- include "neokv.container" $backup | nindent 14 }}
              command: [neoctl, backup, prune]
              args:
                - {{ quote $location }}
                - --keep={{ int64 .keep }}
                - --keep-days={{ int64 .keepDays }}
                - --write
                - --yes
          {{- end }}
{{- end }}
{{- end }}
