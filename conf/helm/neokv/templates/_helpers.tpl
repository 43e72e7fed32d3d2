{{/* The templates that take a list get the root context, then "meta", "store", "backup" or "archive". */}}

{{- define "neokv.selector" -}}
app.kubernetes.io/name: neokv
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: neo{{ last . }}
{{- end }}

{{- define "neokv.podLabels" -}}
{{- $ := first . -}}
{{- $own := include "neokv.selector" . -}}
{{ $own }}
{{- range $name, $value := merge dict (default dict (get $.Values (last .)).podLabels) (default dict $.Values.podLabels) }}
{{- if or (hasKey (fromYaml $own) $name) (eq $name "neokv/zone") }}
{{- fail (printf "podLabels must not have %s, by which the chart selects its pods" $name) }}
{{- end }}
{{ quote $name }}: {{ quote $value }}
{{- end }}
{{- end }}

{{/* What follows a pod's name in its DNS name. */}}
{{- define "neokv.domain" -}}
{{- $ := first . -}}
{{ $.Release.Name }}-{{ last . }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}
{{- end }}

{{/* Empty for the namespace's default account. */}}
{{- define "neokv.serviceAccount" -}}
{{- with .Values.serviceAccount }}{{ .name | default (ternary $.Release.Name "" (eq .create true)) }}{{ end -}}
{{- end }}

{{/* A headless Service and a disruption budget. */}}
{{- define "neokv.group" -}}
{{- $ := first . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-{{ last . }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "neokv.selector" . | nindent 4 }}
spec:
  clusterIP: None
  # A server gets ready only after it has reached the others by these names.
  publishNotReadyAddresses: true
  selector: {{- include "neokv.selector" . | nindent 4 }}
  ports:
    - {name: metrics, port: 9121}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $.Release.Name }}-{{ last . }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "neokv.selector" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "neokv.selector" . | nindent 6 }}
{{- end }}

{{/* The fields of a pod's spec that all kinds have. It ends within `volumes`. */}}
{{- define "neokv.pod" -}}
{{- $ := first . -}}
# A Service named neokv would set NEOKV_PORT, which is an option of the servers.
enableServiceLinks: false
automountServiceAccountToken: false
{{- with (get $.Values (last .)).serviceAccountName | default (include "neokv.serviceAccount" $) }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with (get $.Values (last .)).priorityClassName | default $.Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
securityContext:
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with $.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
tolerations: {{ toJson (get $.Values (last .)).tolerations }}
{{- if $.Values.onePerNode }}
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels: {{- include "neokv.selector" . | nindent 12 }}
{{- end }}
volumes:
  - {name: tmp, emptyDir: {}}
  - name: auth
    secret:
      secretName: {{ required "set authSecret to a Secret with the keys cluster-secret and password" $.Values.authSecret | quote }}
      defaultMode: 288 # 0440
  {{- with $.Values.tls.secret }}
  - name: tls
    secret: {secretName: {{ quote . }}, defaultMode: 288}
  {{- end }}
{{- end }}

{{/* The fields that all containers have. It ends within `volumeMounts`. */}}
{{- define "neokv.container" -}}
{{- $ := first . -}}
{{- $meta := list -}}
{{- range until 3 -}}
{{- $meta = append $meta (printf "%s-meta-%d.%s:8010" $.Release.Name . (include "neokv.domain" (list $ "meta"))) -}}
{{- end -}}
image: {{ printf "%s:%s" $.Values.image.repository (default $.Chart.AppVersion $.Values.image.tag) | quote }}
{{- with $.Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
resources: {{ toJson (get $.Values (last .)).resources }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
env:
  - name: POD_NAME
    valueFrom: {fieldRef: {fieldPath: metadata.name}}
  - {name: POD_DOMAIN, value: {{ include "neokv.domain" . | quote }}}
  {{- if eq (last .) "meta" }}
  - {name: NEOMETA_NAME, value: "{{ $.Release.Name }}.{{ $.Release.Namespace }}"}
  {{- end }}
  # The stores read these, and so does neoctl under kubectl exec.
  - {name: NEOKV_META, value: {{ join "," $meta | quote }}}
  - {name: NEOKV_CLUSTER_SECRET_FILE, value: /etc/neokv/auth/cluster-secret}
  {{- if $.Values.tls.secret }}
  - {name: NEOKV_TLS_CA, value: /etc/neokv/tls/ca.crt}
  - {name: NEOKV_TLS_CERT, value: /etc/neokv/tls/tls.crt}
  - {name: NEOKV_TLS_KEY, value: /etc/neokv/tls/tls.key}
  - {name: NEOKV_TLS_NAME, value: {{ quote $.Values.tls.name }}}
  {{- end }}
  {{- range (get $.Values (last .)).extraEnv }}
  - {{ toJson . }}
  {{- end }}
{{- with (get $.Values (last .)).extraEnvFrom }}
envFrom: {{ toJson . }}
{{- end }}
volumeMounts:
  - {name: data, mountPath: /var/lib/neokv}
  - {name: tmp, mountPath: /tmp}
  - {name: auth, mountPath: /etc/neokv/auth, readOnly: true}
  {{- if $.Values.tls.secret }}
  - {name: tls, mountPath: /etc/neokv/tls, readOnly: true}
  {{- end }}
{{- end }}

{{/* /livez answers during log replay too, so there is no startup probe. */}}
{{- define "neokv.probes" -}}
livenessProbe:
  httpGet: {path: /livez, port: metrics}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet: {path: /readyz, port: metrics}
  periodSeconds: 5
  timeoutSeconds: 5
  failureThreshold: 3
{{- end }}

{{- define "neokv.claims" -}}
{{- $values := get (first .).Values (last .) -}}
volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      {{- with $values.storageClass }}
      storageClassName: {{ quote . }}
      {{- end }}
      resources:
        requests: {storage: {{ quote $values.storage }}}
{{- end }}

{{/* The name of a StatefulSet or CronJob. Its pods get a label with 11 more characters, and labels have 63. */}}
{{- define "neokv.setName" -}}
{{- if gt (len .) 52 }}{{ fail (printf "the name %s has more than 52 characters; use a shorter release name" .) }}{{ end -}}
{{ . }}
{{- end }}
