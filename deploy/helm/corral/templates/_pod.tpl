{{/*
The pod template of every component. It takes a dict:
  root, component  the root context, and the component's key in the values
  args, env        of the container; env is a dict
  container        further fields of the container
  secrets          further Secrets, by their directories in /etc/corral
  mounts           further volumes: each has a name, a path in /etc/corral, and a source
  account          the end of the name of the ServiceAccount, if the pod uses the Kubernetes API
  data             where the volume of a StatefulSet's pod is mounted
All settings are variables and not a ConfigMap, so that a pod keeps its settings until an upgrade replaces that pod.
*/}}
{{- define "corral.pod" -}}
{{- $values := .root.Values }}
{{- $own := get $values .component }}
{{- $selector := include "corral.selector" (list .root .component) | fromYaml }}
{{- $env := dict "CORRAL_SECURITY_PROTOCOL" (include "corral.protocol" .root) "CORRAL_DEFAULTS" "/tmp/corral-defaults.json" }}
{{- $env = merge $env (.env | default dict) }}
{{- with $values.tls.existingSecret }}{{ $_ := set $env "CORRAL_OWN_TLS_SECRET" . }}{{ end }}
{{- if $values.kafka.enabled }}
  {{- /* Servers name only the pods that always exist, so that scaling does not restart them. */}}
  {{- $lasting := ternary 1 $values.kafka.voters $values.controller.dedicated }}
  {{- $_ := set $env "CORRAL_BOOTSTRAP" (include "corral.bootstrap" (list .root (ternary $values.kafka.replicas $lasting (empty .data)))) }}
{{- end }}
{{- $secrets := dict }}
{{- range $directory, $name := .secrets }}
  {{- if $name }}{{ $_ := set $secrets $directory $name }}{{ end }}
{{- end }}
{{- if $values.auth.enabled }}
  {{- $_ := merge $secrets (dict "auth" (include "corral.authSecret" .root) "auth-in-use" (print (include "corral.name" .root) "-auth-in-use")) }}
  {{- if .data }}{{ $_ := set $secrets "metrics" (include "corral.tokenSecret" .root) }}{{ end }}
{{- end }}
{{- if $values.tls.enabled }}
  {{- $_ := merge $secrets (dict "tls" (include "corral.tlsSecret" .root) "tls-in-use" (print (include "corral.name" .root) "-tls-in-use")) }}
{{- end }}
{{- /* Otherwise the cluster autoscaler never removes the machine of a pod with an emptyDir. */}}
{{- $annotations := dict "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "scratch" }}
{{- if .data }}{{ $_ := merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "8080") }}{{ end }}
{{- $affinity := deepCopy ($own.affinity | default dict) }}
{{- $spread := $own.topologySpreadConstraints | default list -}}
metadata:
  labels: {{ include "corral.texts" (list $selector $own.podLabels $values.commonLabels) }}
  annotations: {{ include "corral.texts" (list $own.podAnnotations $values.commonAnnotations $annotations) }}
spec:
  {{- if .account }}
  serviceAccountName: {{ include "corral.name" .root }}-{{ .account }}
  {{- else }}
  automountServiceAccountToken: false
  {{- end }}
  enableServiceLinks: false
  securityContext: {{ mergeOverwrite (deepCopy $values.podSecurityContext) ($own.podSecurityContext | default dict) | toJson }}
  {{- with $own.nodeSelector }}
  nodeSelector: {{ include "corral.texts" (list .) }}
  {{- end }}
  {{- range $key, $value := pick $own "tolerations" "priorityClassName" "schedulerName" "runtimeClassName" "dnsConfig" "dnsPolicy" "hostAliases" "initContainers" }}
  {{- if $value }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  {{- with $values.image.pullSecrets }}
  imagePullSecrets:
    {{- range . }}
    - {{ ternary . (dict "name" .) (kindIs "map" .) | toJson }}
    {{- end }}
  {{- end }}
  {{- if eq .component "jobs" }}
  restartPolicy: Never
  {{- else }}
    {{- /* The chart's own rule is added to those of the values. */}}
    {{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $selector) }}
    {{- $isRequired := and (not (empty .data)) (eq $values.antiAffinity "required") }}
    {{- $kind := print (ternary "required" "preferred" $isRequired) "DuringSchedulingIgnoredDuringExecution" }}
    {{- $rules := $affinity.podAntiAffinity | default dict }}
    {{- $_ := set $rules $kind (append (get $rules $kind | default list) (ternary $apart (dict "weight" 100 "podAffinityTerm" $apart) $isRequired)) }}
    {{- $_ := set $affinity "podAntiAffinity" $rules }}
  {{- end }}
  {{- with $affinity }}
  affinity: {{ toJson . }}
  {{- end }}
  {{- if .data }}
  {{- $_ := set $env "CORRAL_STOP_SECONDS" ($values.stopSeconds | default 300) }}
  terminationGracePeriodSeconds: {{ add $values.safeStopSeconds $env.CORRAL_STOP_SECONDS }}
  {{- with $values.racks.topologyKey }}
    {{- $spread = append $spread (dict "topologyKey" . "maxSkew" 1 "whenUnsatisfiable" "DoNotSchedule" "labelSelector" (dict "matchLabels" $selector)) }}
  {{- end }}
  {{- end }}
  {{- with $spread }}
  topologySpreadConstraints: {{ toJson . }}
  {{- end }}
  containers:
    - name: {{ .component }}
      image: {{ include "corral.image" .root | quote }}
      imagePullPolicy: {{ $values.image.pullPolicy }}
      args: {{ toJson .args }}
      env:
        - name: CORRAL_NODE_NAME
          valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
        {{- range $name, $value := $env }}
        - {name: {{ quote $name }}, value: {{ include "corral.value" $value | quote }}}
        {{- end }}
        {{- range $own.env }}
        {{- if hasKey $env .name }}{{ fail (printf "%s.env: the chart sets %s" $.component .name) }}{{ end }}
        - {{ ternary (merge (dict "value" (include "corral.text" .value)) (omit . "value")) . (hasKey . "value") | toJson }}
        {{- end }}
      {{- with $own.envFrom }}
      envFrom: {{ toJson . }}
      {{- end }}
      {{- with .container }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      resources: {{ toJson $own.resources }}
      terminationMessagePolicy: FallbackToLogsOnError
      {{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
      {{- range $key, $value := $own.securityContext }}{{ $_ := set $context $key $value }}{{ end }}
      securityContext: {{ toJson $context }}
      volumeMounts:
        - {name: scratch, mountPath: /tmp}
        {{- with .data }}
        - {name: data, mountPath: {{ . }}}
        {{- end }}
        {{- range $directory, $_ := $secrets }}
        - {name: {{ $directory }}, mountPath: /etc/corral/{{ $directory }}, readOnly: true}
        {{- end }}
        {{- range .mounts }}
        - {name: {{ .name }}, mountPath: /etc/corral/{{ .path }}, readOnly: true}
        {{- end }}
        {{- range $own.volumeMounts }}
        - {{ toJson . }}
        {{- end }}
    {{- range $own.sidecars }}
    - {{ toJson . }}
    {{- end }}
  volumes:
    - {name: scratch, emptyDir: {}}
    {{- range $directory, $name := $secrets }}
    - name: {{ $directory }}
      secret:
        secretName: {{ quote $name }}
        {{- /* The first Job runs before the Secrets of its upgrade exist, and a server works without a copy or a token. */}}
        {{- if or (eq ($.account | default "") "drain") (has $directory (list "auth-in-use" "tls-in-use" "metrics")) }}
        optional: true
        {{- end }}
        {{- if eq $directory "tls" }}
        # No pod gets the key of the CA.
        items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}, {key: ca.crt, path: ca.crt}]
        {{- end }}
    {{- end }}
    {{- range .mounts }}
    - {{ merge (dict "name" .name) .source | toJson }}
    {{- end }}
    {{- range $own.volumes }}
    - {{ toJson . }}
    {{- end }}
{{- end }}

{{/* The Service for clients. It takes root, component, and the name and number of its port. */}}
{{- define "corral.service" }}
---
apiVersion: v1
kind: Service
metadata:
  {{- $own := (get .root.Values .component).service | default dict }}
  {{- include "corral.metadata" (list .root .component $own.annotations $own.labels) | nindent 2 }}
spec:
  selector:
    {{- include "corral.selector" (list .root .component) | nindent 4 }}
  ports:
    - {name: {{ .name }}, port: {{ .port }}}
{{- end }}

{{- define "corral.disruptionBudget" }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "corral.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "corral.selector" . | nindent 6 }}
{{- end }}
