{{- $store := list . "store" -}}
{{- /* A pod cannot read its node's labels, so each zone has a StatefulSet of its own. */ -}}
{{- $zones := default (dict "" .Values.store.count) .Values.zones -}}
{{- $total := 0 -}}
{{- range $zones }}{{ $total = add $total . }}{{ end -}}
{{- if lt $total (int64 .Values.replicas) -}}
{{- fail (printf "%d stores cannot hold %d replicas of a Region" $total (int64 .Values.replicas)) -}}
{{- end -}}
{{ include "neokv.group" $store }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "neokv.selector" $store | nindent 4 }}
spec:
  selector: {{- include "neokv.selector" $store | nindent 4 }}
  ports:
    - {name: redis, port: 16379}
{{- $names := dict }}
{{- range $zone, $count := $zones }}
{{- $name := include "neokv.setName" (printf "%s-store-%s" $.Release.Name (regexReplaceAll "[_.]" (lower $zone) "-") | trimSuffix "-") }}
{{- with get $names $name }}{{ fail (printf "the zones %s and %s would both get the StatefulSet %s" . $zone $name) }}{{ end }}
{{- $names = set $names $name $zone }}
{{- $nodes := deepCopy $.Values.store.nodeSelector }}
{{- if $zone }}{{ $nodes = set $nodes $.Values.zoneLabel $zone }}{{ end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "neokv.selector" $store | nindent 4 }}
spec:
  serviceName: {{ $.Release.Name }}-store
  replicas: {{ $count }}
  # No store is ready before enough of them have joined.
  podManagementPolicy: Parallel
  # A rolling update would restart a store of every zone at once, and before the meta servers.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels:
      {{- include "neokv.selector" $store | nindent 6 }}
      neokv/zone: {{ quote $zone }}
  template:
    metadata:
      labels:
        {{- include "neokv.podLabels" $store | nindent 8 }}
        neokv/zone: {{ quote $zone }}
      annotations: {{ toJson $.Values.store.podAnnotations }}
    spec:
      {{- include "neokv.pod" $store | nindent 6 }}
        {{- with $.Values.clientTlsSecret }}
        - name: client-tls
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
      nodeSelector: {{ toJson $nodes }}
      # It transfers its leaders and flushes the row cache before it exits.
      terminationGracePeriodSeconds: 120
      containers:
        - name: neostore
          {{- include "neokv.container" $store | nindent 10 }}
            {{- if $.Values.clientTlsSecret }}
            - {name: client-tls, mountPath: /etc/neokv/client-tls, readOnly: true}
            {{- end }}
          command: [neostore]
          args:
            - --dir=/var/lib/neokv/data
            - --bind=0.0.0.0
            - --store-bind=0.0.0.0
            - --advertise=$(POD_NAME).$(POD_DOMAIN):16379
            - --store-advertise=$(POD_NAME).$(POD_DOMAIN):8110
            - --metrics-bind=0.0.0.0:9121
            - --log-format=json
            - --requirepass-file=/etc/neokv/auth/password
            {{- if $zone }}
            - --labels=zone={{ $zone }}
            {{- end }}
            {{- if $.Values.clientTlsSecret }}
            - --port=off
            - --redis-tls-port=16379
            - --redis-tls-cert=/etc/neokv/client-tls/tls.crt
            - --redis-tls-key=/etc/neokv/client-tls/tls.key
            {{- end }}
            {{- range $.Values.store.extraArgs }}
            - {{ quote . }}
            {{- end }}
          ports:
            - {name: redis, containerPort: 16379}
            - {name: raft, containerPort: 8110}
            - {name: metrics, containerPort: 9121}
          {{- include "neokv.probes" $ | nindent 10 }}
  {{- include "neokv.claims" $store | nindent 2 }}
{{- end }}
