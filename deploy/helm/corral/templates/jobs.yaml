{{- if .Values.kafka.enabled }}
{{- $kafka := .Values.kafka }}
{{- $env := dict "CORRAL_STATEFUL_SET" (print (include "corral.name" .) "-kafka") "CORRAL_THROTTLE" ($kafka.balance.throttle | default "") }}
{{- $_ := set $env "CORRAL_MOVES_PER_BROKER" $kafka.balance.movesPerBroker }}
{{- $brokers := toString $kafka.replicas }}
{{- /* If the drain fails, Helm changes nothing. So no pod is removed while its broker has replicas. */}}
{{- $drain := dict "hook" "pre-upgrade,pre-rollback" "account" "drain" "args" (list "pod" "drain" "--brokers" $brokers) }}
{{- $finish := dict
  "hook" (print (ternary "" "post-install," (empty .Values.auth.usersSecret)) "post-upgrade,post-rollback")
  "account" "servers" "secrets" (dict "users" .Values.auth.usersSecret)
  "args" (list "pod" "finish" "--brokers" $brokers (ternary "--balance" "--no-balance" $kafka.balance.enabled))
}}
{{- range $name, $job := dict "drain" $drain "finish" $finish }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "corral.metadata" (list $ $name) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $job.hook }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 3
  template:
    {{- include "corral.pod" (merge (dict "root" $ "component" "jobs" "env" $env) $job) | nindent 4 }}
{{- end }}
{{- end }}
