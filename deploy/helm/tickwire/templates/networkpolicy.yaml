{{- with .Values.networkPolicy }}
{{- if .enabled }}
{{- $nodes := dict "podSelector" (dict "matchLabels" (fromYaml (include "tickwire.selector" $))) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "tickwire.fullname" $ | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "tickwire.labels" $ | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "tickwire.selector" $ | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    # Clients and publishers.
    - ports:
        - {port: http}
        - {port: grpc}
        {{- if $.Values.service.mqttPort }}
        - {port: mqtt}
        {{- end }}
        {{- if $.Values.service.mqttsPort }}
        - {port: mqtts}
        {{- end }}
        {{- range include "tickwire.coapPorts" $ | fromYamlArray }}
        - {port: {{ .podPort }}, protocol: UDP}
        {{- if .hasTcp }}
        - {port: {{ .name }}}
        {{- end }}
        {{- end }}
        {{- range ($.Values.app).ports }}
        - {port: app-{{ int .port }}}
        {{- end }}
      {{- with .clients }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- with .monitoring }}
    # Prometheus. Kubernetes always allows the probes of the kubelet.
    - ports:
        - {port: admin}
      from:
        {{- toYaml . | nindent 8 }}
    {{- end }}
    {{- if include "tickwire.isCluster" $ }}
    # The other nodes.
    - ports:
        - {port: 4100, protocol: TCP}
        - {port: 4100, protocol: UDP}
      from:
        {{- list $nodes | toYaml | nindent 8 }}
    {{- end }}
    {{- if $.Values.test.enabled }}
    # `helm test`
    - ports:
        - {port: http}
        - {port: admin}
      from:
        - podSelector:
            matchLabels:
              {{- include "tickwire.testSelector" $ | nindent 14 }}
    {{- end }}
  egress:
    # DNS. The rule applies to the port of the DNS pods, which is 5353 in OpenShift.
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53, protocol: TCP}
        - {port: 5353, protocol: UDP}
        - {port: 5353, protocol: TCP}
    {{- if include "tickwire.isCluster" $ }}
    - ports:
        - {port: 4100, protocol: TCP}
        - {port: 4100, protocol: UDP}
      to:
        {{- list $nodes | toYaml | nindent 8 }}
    {{- end }}
    {{- if eq "true" (include "tickwire.asksKubernetes" $) }}
    # The Kubernetes API.
    - ports:
        - {port: 443, protocol: TCP}
        - {port: 6443, protocol: TCP}
    {{- end }}
    {{- if include "tickwire.isSite" $ }}
    # The core.
    - ports:
        {{- include "tickwire.corePorts" $ | trim | nindent 8 }}
    {{- end }}
    {{- with .extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}
