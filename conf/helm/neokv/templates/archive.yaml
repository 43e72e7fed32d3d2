{{- with .Values.backup -}}
{{- if .follow -}}
{{- if not (or .s3 .claim) }}{{ fail "backup.follow needs backup.s3 or backup.claim" }}{{ end -}}
{{- /* The job's values under labels of its own, or onePerNode would keep the two apart. */ -}}
{{- $archive := list (dict "Release" $.Release "Chart" $.Chart "Values" (set (deepCopy $.Values) "archive" .)) "archive" -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $.Release.Name }}-archive
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "neokv.selector" $archive | nindent 4 }}
spec:
  replicas: 1
  # A second pod would do no harm, but may be unable to mount the claim.
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- include "neokv.selector" $archive | nindent 6 }}
  template:
    metadata:
      labels: {{- include "neokv.podLabels" $archive | nindent 8 }}
      annotations: {{ toJson .podAnnotations }}
    spec:
      {{- include "neokv.pod" $archive | nindent 6 }}
        - name: data
          {{- if .claim }}
          persistentVolumeClaim: {claimName: {{ quote .claim }}}
          {{- else }}
          emptyDir: {}
          {{- end }}
      nodeSelector: {{ toJson .nodeSelector }}
      containers:
        - name: follow
          {{- include "neokv.container" $archive | nindent 10 }}
          command: [neoctl, backup, follow]
          args:
            - {{ default "/var/lib/neokv/backups" .s3 | quote }}
            {{- range .followArgs }}
            - {{ quote . }}
            {{- end }}
{{- end }}
{{- end }}
