{{- $monitoring := .Values.monitoring }}
{{- if $monitoring.prometheusOperator }}
{{- $job := printf "corral/%s/%s" .Release.Namespace (include "corral.name" .) }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "corral.metadata" (list . "servers" dict $monitoring.labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "corral.selector" (list . "") | nindent 6 }}
  podMetricsEndpoints:
    - port: admin
      {{- if .Values.auth.enabled }}
      authorization: {type: Bearer, credentials: {name: {{ include "corral.tokenSecret" . | quote }}, key: token}}
      {{- end }}
      # The rules take each job for one cluster.
      relabelings:
        - {targetLabel: job, replacement: {{ $job }}/kafka}
        - {sourceLabels: [__meta_kubernetes_pod_container_name], regex: ensemble, targetLabel: job, replacement: {{ $job }}/ensemble}
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "corral.metadata" (list . "alerts" dict $monitoring.labels) | nindent 2 }}
spec:
  {{- /* An AlertmanagerConfig gets only alerts with the label of its namespace, and sums drop that label. */}}
  {{- $rules := .Files.Get "files/alerts.yaml" | replace "labels: {" (printf "labels: {namespace: %q, " .Release.Namespace) }}
  {{- $rules | replace "corral.*" (print $job "/.*") | replace "runbook_url: docs" (print "runbook_url: " (trimSuffix "/" $monitoring.manualUrl)) | fromYaml | toYaml | nindent 2 }}
{{- end }}
{{- if $monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "corral.metadata" (list . "dashboard" dict (dict "grafana_dashboard" "1")) | nindent 2 }}
data:
  {{- if .Values.kafka.enabled }}
  corral.json: {{ .Files.Get "files/dashboard.json" | quote }}
  {{- end }}
  {{- if .Values.ensemble.enabled }}
  corral-ensemble.json: {{ .Files.Get "files/ensemble-dashboard.json" | quote }}
  {{- end }}
{{- end }}
