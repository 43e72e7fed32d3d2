{{- $meta := list . "meta" -}}
{{ include "neokv.group" $meta }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-meta
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "neokv.selector" $meta | nindent 4 }}
data:
  meta: |
    {{- .Files.Get "files/meta" | trim | nindent 4 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "neokv.setName" (printf "%s-meta" .Release.Name) }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "neokv.selector" $meta | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}-meta
  replicas: 3
  # The first pod is not ready without a second one.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "neokv.selector" $meta | nindent 6 }}
  template:
    metadata:
      labels: {{- include "neokv.podLabels" $meta | nindent 8 }}
      annotations: {{ toJson .Values.meta.podAnnotations }}
    spec:
      {{- include "neokv.pod" $meta | nindent 6 }}
        - name: bin
          configMap: {name: {{ .Release.Name }}-meta, defaultMode: 365} # 0555
      nodeSelector: {{ toJson .Values.meta.nodeSelector }}
      topologySpreadConstraints:
        - topologyKey: {{ quote .Values.zoneLabel }}
          maxSkew: 1
          whenUnsatisfiable: {{ if .Values.zones }}DoNotSchedule{{ else }}ScheduleAnyway{{ end }}
          labelSelector:
            matchLabels: {{- include "neokv.selector" $meta | nindent 14 }}
      initContainers:
        - name: init
          {{- include "neokv.container" $meta | nindent 10 }}
            - {name: bin, mountPath: /etc/neokv/bin, readOnly: true}
          command: [/etc/neokv/bin/meta, wait]
      containers:
        - name: neometa
          {{- include "neokv.container" $meta | nindent 10 }}
            - {name: bin, mountPath: /etc/neokv/bin, readOnly: true}
          command: [/etc/neokv/bin/meta, run]
          args:
            - --dir=/var/lib/neokv/data
            - --bind=0.0.0.0:8010
            - --metrics-bind=0.0.0.0:9121
            - --log-format=json
            - --replicas={{ .Values.replicas }}
            - --cluster-secret-file=$(NEOKV_CLUSTER_SECRET_FILE)
            {{- if .Values.zones }}
            - --labels=zone
            {{- end }}
            {{- if .Values.tls.secret }}
            - --tls-ca=$(NEOKV_TLS_CA)
            - --tls-cert=$(NEOKV_TLS_CERT)
            - --tls-key=$(NEOKV_TLS_KEY)
            - --tls-name=$(NEOKV_TLS_NAME)
            {{- end }}
            {{- range .Values.meta.extraArgs }}
            {{- if regexMatch "^--(bootstrap|begin|replace)" . }}
            {{- fail (printf "meta.extraArgs must not have %s, which would also apply to a lost volume" .) }}
            {{- end }}
            - {{ quote . }}
            {{- end }}
          ports:
            - {name: api, containerPort: 8010}
            - {name: raft, containerPort: 8011}
            - {name: metrics, containerPort: 9121}
          {{- include "neokv.probes" . | nindent 10 }}
  {{- include "neokv.claims" $meta | nindent 2 }}
