{{- if .Values.ensemble.enabled }}
{{- $pods := dict "root" . "component" "ensemble" }}
{{- include "corral.ensemble" $pods }}
{{- include "corral.servers" $pods }}
{{- include "corral.service" (dict "root" . "component" "ensemble" "name" "client" "port" (include "corral.clientPort" .)) }}
{{- end }}
