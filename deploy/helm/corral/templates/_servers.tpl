{{/*
A StatefulSet with its headless Service, disruption budget and network policy. It takes the dict of corral.pod, and:
  replicas
  ports, privatePorts  numbers by name; only the release reaches the private ones
  annotations          of the StatefulSet, for what its pods read without a restart
  fixed                the values that old and new pods must agree on, by name
*/}}
{{- define "corral.servers" }}
{{- $values := .root.Values }}
{{- $self := list .root .component }}
{{- $name := print (include "corral.name" .root) "-" .component }}
{{- $own := get $values .component }}
{{- $storage := merge (dict "size" (include "corral.text" $own.storage.size)) $own.storage }}
{{- $annotations := .annotations | default dict }}
{{- range $own.idle }}
  {{- if ge (int .) (int $.replicas) }}{{ fail (printf "%s.idle: there is no pod %v" $.component .) }}{{ end }}
{{- end }}
{{- with $own.idle }}{{ $_ := set $annotations "corral/idle" . }}{{ end }}
{{- $ports := merge (dict "admin" 8080) .ports .privatePorts }}
{{- $fixed := merge (dict "tls.enabled" $values.tls.enabled "auth.enabled" $values.auth.enabled "clusterDomain" $values.clusterDomain) .fixed }}
{{- with lookup "apps/v1" "StatefulSet" .root.Release.Namespace $name }}
  {{- include "corral.refuseChanges" (list (first .spec.volumeClaimTemplates) "corral/storage" $storage (print $.component ".storage.")) }}
  {{- include "corral.refuseChanges" (list (first .spec.volumeClaimTemplates) "corral/fixed" $fixed "") }}
{{- end }}
{{- with lookup "v1" "PersistentVolumeClaim" .root.Release.Namespace (print "data-" $name "-0") }}
  {{- include "corral.refuseChanges" (list . "corral/fixed" (omit $fixed "tls.enabled" "clusterDomain") "") }}
{{- end }}
{{- $_ := set .env "CORRAL_STATEFUL_SET" $name }}
{{- $_ := set .env "CORRAL_POD_DOMAIN" (include "corral.podDomain" $self) }}
{{- $_ := set . "account" "servers" }}
{{- $_ := set . "container" (include "corral.serverContainer" (list $values $ports) | fromYaml) }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "corral.metadata" (list .root (print .component "-pods")) | nindent 2 }}
spec:
  clusterIP: None
  # No pod is ready before a majority has found each other by these names.
  publishNotReadyAddresses: true
  selector:
    {{- include "corral.selector" $self | nindent 4 }}
  ports:
    {{- range $port, $number := $ports }}
    - {name: {{ $port }}, port: {{ $number }}}
    {{- end }}
{{- include "corral.disruptionBudget" $self }}
{{- if and $values.networkPolicy.enabled .privatePorts }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "corral.metadata" $self | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "corral.selector" $self | nindent 6 }}
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- include "corral.selector" (list .root "") | nindent 14 }}
    - ports:
        - port: 8080
        {{- range .ports }}
        - port: {{ . }}
        {{- end }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "corral.metadata" (append $self $annotations) | nindent 2 }}
spec:
  serviceName: {{ $name }}-pods
  replicas: {{ .replicas }}
  # A pod is ready only when a majority runs, so the pods must start together.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "corral.selector" $self | nindent 6 }}
  template:
    {{- include "corral.pod" . | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        # The API server refuses every change here. That guards these values under `helm template`, too.
        annotations:
          corral/fixed: {{ toJson $fixed | quote }}
          corral/storage: {{ toJson $storage | quote }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote $storage.size }}}
{{- end }}

{{/* Takes an object, its annotation with the installed values, the new values, and the prefix of their names. */}}
{{- define "corral.refuseChanges" }}
{{- $new := index . 2 }}
{{- range $key, $old := dig "metadata" "annotations" (index . 1) "{}" (first .) | fromJson }}
  {{- if and (hasKey $new $key) (ne (toJson $old) (toJson (get $new $key))) }}
    {{- fail (printf "%s%s is fixed at %s; see docs/operations/helm-changes.md#fixed-values" (last $) $key (toJson $old)) }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "corral.serverContainer" }}
ports:
  {{- range $name, $number := last . }}
  - {name: {{ $name }}, containerPort: {{ $number }}}
  {{- end }}
# A start reads much data, or checks it after a crash: this allows half an hour.
startupProbe:
  httpGet: {path: /livez, port: admin}
  periodSeconds: 5
  timeoutSeconds: 5
  failureThreshold: 360
  terminationGracePeriodSeconds: 30
# A server without a quorum lives, because a restart would not help it. One that hangs does not wait for a safe stop.
livenessProbe:
  httpGet: {path: /livez, port: admin}
  timeoutSeconds: 10
  failureThreshold: 6
  terminationGracePeriodSeconds: 30
readinessProbe:
  httpGet: {path: /readyz, port: admin}
  # Not minReadySeconds, which disruption budgets ignore.
  initialDelaySeconds: {{ int (first .).readyDelaySeconds }}
  periodSeconds: 5
  timeoutSeconds: 5
lifecycle:
  preStop:
    exec:
      command: [python, /opt/corral/entrypoint.py, pod, pre-stop, --wait, "{{ int (first .).safeStopSeconds }}"]
{{- end }}
