{{- if .Values.kafka.enabled }}
{{- range ternary (list "kafka" "controller") (list "kafka") .Values.controller.dedicated }}
{{- $pods := dict "root" $ "component" . }}
{{- include "corral.kafka" $pods }}
{{- include "corral.servers" $pods }}
{{- end }}
{{- include "corral.service" (dict "root" . "component" "kafka" "name" "kafka" "port" 9092) }}
{{- end }}
