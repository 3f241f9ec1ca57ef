{{/* Takes a dict with root and component, and adds what corral.servers needs. */}}
{{- define "corral.ensemble" }}
{{- $root := .root }}
{{- $values := .root.Values }}
{{- $ensemble := $values.ensemble }}
{{- $port := include "corral.clientPort" $root }}
{{- $servers := list }}
{{- range until (int $ensemble.voters) }}
  {{- $servers = append $servers (printf "server.%d=%s-ensemble-%d.%s:2888:3888" (add1 .) (include "corral.name" $root) . (include "corral.podDomain" (list $root "ensemble"))) }}
{{- end }}
{{- $settings := dict "quorumListenOnAllIPs" true "standaloneEnabled" false (ternary "secureClientPort" "clientPort" $values.tls.enabled) $port }}
{{- $defaults := dict "initLimit" 10 "syncLimit" 5 "admin.metricsShowNames" $values.monitoring.showNames }}
{{- if $values.tls.enabled }}
  {{- $_ := set $settings "sslQuorum" true }}
  {{- range list "ssl." "ssl.quorum." }}
    {{- $_ := merge $settings (dict
      (print . "keyStore.type") "PEM" (print . "keyStore.location") "/etc/corral/tls/tls.crt"
      (print . "trustStore.type") "PEM" (print . "trustStore.location") "/etc/corral/tls/ca.crt"
    ) }}
  {{- end }}
  {{- /* The address of a pod has a name for each of its Services, so a reverse look-up may return any of them. */}}
  {{- $_ := merge $defaults (dict "ssl.clientAuth" "none" "ssl.quorum.clientHostnameVerification" "false") }}
{{- end }}
{{- if $values.auth.enabled }}
  {{- $_ := merge $settings (dict
    "java.security.auth.login.config" "/tmp/jaas.conf" "superUser" "admin"
    "superUser.console" "corral-console" "superUser.console-2" "corral-console-2"
    "quorum.auth.enableSasl" true "quorum.auth.learnerRequireSasl" true "quorum.auth.serverRequireSasl" true
  ) }}
  {{- $_ := set $defaults "sessionRequireClientSASLAuth" true }}
{{- end }}
{{- range $key, $value := include "corral.texts" (list $ensemble.config) | fromJson }}
  {{- if or (hasKey $settings $key) (regexMatch "^((server|group|weight|metricsProvider)\\.|data(Log)?Dir|(secureC|c)lientPort|peerType|reconfigEnabled|dynamicConfigFile|admin\\.(server|forceHttps|needClientAuth))" $key) }}
    {{- fail (printf "ensemble.config: the chart decides %s; see values.yaml" $key) }}
  {{- else if regexMatch "\\s" (print $key $value) }}
    {{- fail (printf "ensemble.config: %s has white space; write a space as \\u0020" $key) }}
  {{- end }}
  {{- $_ := set $defaults $key $value }}
{{- end }}
{{- $lines := list }}
{{- range list $defaults $settings }}
  {{- range $key, $value := . }}
    {{- $lines = append $lines (print $key "=" (include "corral.text" $value)) }}
  {{- end }}
{{- end }}
{{- $_ := merge . (dict
  "args" (list "pod" "server") "data" "/data" "replicas" $ensemble.replicas
  "env" (dict "ZOO_SERVERS" (join " " $servers) "ZOO_CFG_EXTRA" (join " " $lines) "ZOO_DATA_DIR" "/data" "ZOO_DATA_LOG_DIR" "/data")
  "secrets" (dict "users" $values.auth.usersSecret)
  "ports" (dict "client" $port) "privatePorts" (dict "follower" 2888 "election" 3888)
  "fixed" (dict "ensemble.voters" $ensemble.voters)
) }}
{{- end }}
