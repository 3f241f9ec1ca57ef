{{- $external := .Values.kafka.external }}
{{- if $external.enabled }}
{{- range $offset, $id := prepend (until (int .Values.kafka.replicas) | toStrings) "bootstrap" }}
---
apiVersion: v1
kind: Service
metadata:
  {{- $annotations := include "corral.texts" (list $external.annotations) | replace "{id}" $id | fromJson }}
  {{- include "corral.metadata" (list $ (print "external-" $id) $annotations) | nindent 2 }}
spec:
  type: {{ $external.type }}
  {{- with $external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{- include "corral.selector" (list $ "kafka") | nindent 4 }}
  {{- if $offset }}
    statefulset.kubernetes.io/pod-name: {{ include "corral.name" $ }}-kafka-{{ $id }}
  # A broker also leads partitions while it catches up, or waits for a safe stop.
  publishNotReadyAddresses: true
  {{- end }}
  ports:
    - name: kafka
      port: {{ $external.port }}
      targetPort: external
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $external.nodePort $offset }}
      {{- end }}
{{- end }}
{{- end }}
