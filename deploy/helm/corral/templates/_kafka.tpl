{{/* Takes a dict with root and component, which is kafka or controller, and adds what corral.servers needs. */}}
{{- define "corral.kafka" }}
{{- $root := .root }}
{{- $values := .root.Values }}
{{- $component := .component }}
{{- $kafka := $values.kafka }}
{{- $external := $kafka.external }}
{{- $dedicated := $values.controller.dedicated }}
{{- $name := include "corral.name" $root }}
{{- $protocol := include "corral.protocol" $root }}
{{- $home := ternary "controller" "kafka" $dedicated }}
{{- $firstVoter := ternary 1000 0 $dedicated }}
{{- $voters := list }}
{{- range until (int $kafka.voters) }}
  {{- $voters = append $voters (printf "%d@%s-%s-%d.%s:9093" (add $firstVoter .) $name $home . (include "corral.podDomain" (list $root $home))) }}
{{- end }}
{{- $config := include "corral.texts" (list (get $values $component).config) | fromJson }}
{{- $annotations := dict }}
{{- $env := dict }}
{{- $ports := dict }}
{{- $secrets := dict }}
{{- $defaults := dict }}
{{- $settings := dict
  "log.dirs" "/var/lib/kafka/data"
  "controller.quorum.voters" (join "," $voters)
  "controller.listener.names" "CONTROLLER"
  "listener.security.protocol.map" (printf "INTERNAL:%s,CONTROLLER:%s,EXTERNAL:%s" $protocol $protocol $protocol)
}}
{{- if $values.tls.enabled }}
  {{- $_ := merge $settings (dict
    "ssl.keystore.type" "PEM" "ssl.keystore.location" "/etc/corral/tls/tls.crt"
    "ssl.truststore.type" "PEM" "ssl.truststore.location" "/etc/corral/tls/ca.crt"
  ) }}
{{- end }}
{{- if $values.auth.enabled }}
  {{- $_ := merge $settings (dict
    "sasl.enabled.mechanisms" "SCRAM-SHA-512"
    "sasl.mechanism.inter.broker.protocol" "SCRAM-SHA-512"
    "sasl.mechanism.controller.protocol" "SCRAM-SHA-512"
    "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    "super.users" (list (print "User:" (include "corral.superUsers" $root | fromJsonArray | join ";User:")) (get $config "super.users") | compact | join ";")
  ) }}
  {{- $_ := unset $config "super.users" }}
{{- end }}

{{- if eq $component "kafka" }}
  {{- $_ := set $ports "kafka" 9092 }}
  {{- /* The variable tells the preStop hook that it has a broker to drain. The annotations have the limits for that. */}}
  {{- $_ := set $env "CORRAL_THROTTLE" "" }}
  {{- $annotations = dict "corral/throttle" $kafka.balance.throttle "corral/moves-per-broker" $kafka.balance.movesPerBroker }}
  {{- $_ := set $settings "inter.broker.listener.name" "INTERNAL" }}
  {{- $_ := set $settings "admin.server.metrics.show.names" $values.monitoring.showNames }}
  {{- with $values.racks.topologyKey }}{{ $_ := set $env "CORRAL_RACK_LABEL" . }}{{ end }}
  {{- $defaults = dict "default.replication.factor" (min 3 $kafka.replicas) }}
  {{- /* With fewer brokers, the internal topics begin short and grow by themselves. */}}
  {{- if ge (int $kafka.replicas) 3 }}
    {{- $_ := merge $defaults (dict
      "min.insync.replicas" 2 "offsets.topic.replication.factor" 3
      "transaction.state.log.replication.factor" 3 "share.coordinator.state.topic.replication.factor" 3
    ) }}
  {{- end }}
  {{- if $external.enabled }}
    {{- $_ := set $ports "external" 9094 }}
    {{- $_ := set $env "CORRAL_EXTERNAL_HOST" $external.host }}
    {{- if eq $external.type "NodePort" }}
      {{- $_ := set $env "CORRAL_FIRST_NODE_PORT" (add1 $external.nodePort) }}
    {{- else }}
      {{- $_ := set $env "CORRAL_EXTERNAL_PORT" $external.port }}
    {{- end }}
    {{- if $values.tls.enabled }}
      {{- $_ := set $secrets "external" (coalesce $external.tlsSecret $values.tls.existingSecret (print $name "-external-tls")) }}
      {{- $_ := set $settings "listener.name.external.ssl.keystore.location" "/etc/corral/external/tls.crt" }}
    {{- end }}
  {{- end }}
{{- end }}

{{- $reserved := list "node.id" "broker.id" "broker.rack" "cluster.id" "process.roles" "listeners" "advertised.listeners" "log.dir" "metadata.log.dir" "zookeeper.connect" "controller.quorum.bootstrap.servers" "admin.server.port" "admin.server.address" }}
{{- range $key, $value := $config }}
  {{- if or (hasKey $settings $key) (has $key $reserved) }}
    {{- fail (printf "%s.config: the chart decides %s; see values.yaml" $component $key) }}
  {{- else if not (regexMatch "^[a-z0-9]+([-._][a-z0-9]+)*$" $key) }}
    {{- fail (printf "%s.config: %q is not a key of server.properties" $component $key) }}
  {{- end }}
{{- end }}
{{- range list $defaults $config $settings }}
  {{- range $key, $value := . }}
    {{- $_ := set $env (print "KAFKA_" ($key | replace "_" "__" | replace "-" "___" | replace "." "_" | upper)) $value }}
  {{- end }}
{{- end }}
{{- $_ := merge . (dict
  "env" $env "secrets" $secrets "data" "/var/lib/kafka/data" "annotations" $annotations
  "args" (list "pod" (ternary "broker" "controller" (eq $component "kafka")))
  "replicas" (ternary $kafka.replicas $kafka.voters (eq $component "kafka"))
  "ports" $ports "privatePorts" (ternary (dict "controller" 9093) dict (eq $component $home))
  "fixed" (dict "kafka.voters" $kafka.voters "controller.dedicated" $dedicated)
) }}
{{- end }}
