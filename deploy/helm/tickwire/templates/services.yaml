{{- $values := .Values }}
{{- $coapPorts := include "tickwire.coapPorts" . | fromYamlArray }}
{{- with $values.service }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tickwire.fullname" $ | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "tickwire.labels" $ | nindent 4 }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .type }}
  {{- with .loadBalancerClass }}
  loadBalancerClass: {{ . | quote }}
  {{- end }}
  {{- with .externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- with .trafficDistribution }}
  {{- $isNew := and (eq . "PreferSameZone") (semverCompare "<1.34.0-0" $.Capabilities.KubeVersion.Version) }}
  trafficDistribution: {{ ternary "PreferClose" . $isNew }}
  {{- end }}
  {{- with .loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  {{- with $values.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector:
    {{- include "tickwire.selector" $ | nindent 4 }}
  ports:
    - name: http
      port: {{ .port }}
      targetPort: http
      {{- with (.nodePorts).http }}
      nodePort: {{ . }}
      {{- end }}
      # Gateways recognise by this that the port serves WebSocket.
      appProtocol: {{ .appProtocol | default (ternary "kubernetes.io/ws" "kubernetes.io/wss" (empty $values.tls.existingSecret)) }}
    - name: grpc
      port: {{ .grpcPort }}
      targetPort: grpc
      {{- with (.nodePorts).grpc }}
      nodePort: {{ . }}
      {{- end }}
      appProtocol: {{ .grpcAppProtocol | default (ternary "kubernetes.io/h2c" "https" (empty $values.tls.existingSecret)) }}
    {{- if .mqttPort }}
    - name: mqtt
      port: {{ .mqttPort }}
      targetPort: mqtt
      {{- with (.nodePorts).mqtt }}
      nodePort: {{ . }}
      {{- end }}
    {{- end }}
    {{- if .mqttsPort }}
    - name: mqtts
      port: {{ .mqttsPort }}
      targetPort: mqtts
      {{- with (.nodePorts).mqtts }}
      nodePort: {{ . }}
      {{- end }}
    {{- end }}
    {{- range $coapPorts }}
    {{- if .hasTcp }}
    - name: {{ .name }}
      port: {{ .port }}
      targetPort: {{ .name }}
      {{- with get ($values.service.nodePorts | default dict) .name }}
      nodePort: {{ . }}
      {{- end }}
    {{- end }}
    {{- end }}
    {{- range ($values.app).ports }}
    - name: app-{{ int .port }}
      port: {{ .servicePort | default .port }}
      targetPort: app-{{ int .port }}
      {{- with .nodePort }}
      nodePort: {{ . }}
      {{- end }}
    {{- end }}
{{- end }}
{{- if not (include "tickwire.isSite" .) }}
---
# For discovery between nodes and for Prometheus, not for clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tickwire.fullname" . }}-headless
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tickwire.labels" . | nindent 4 }}
    app.kubernetes.io/component: mesh
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  {{- with .Values.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector:
    {{- include "tickwire.selector" . | nindent 4 }}
  ports:
    - name: admin
      port: 4040
      targetPort: admin
      appProtocol: http
    {{- if .Values.cluster.enabled }}
    # The port name is part of the SRV records: _mesh._tcp.
    - name: mesh
      port: 4100
      targetPort: mesh
      # The links are encrypted, so a service mesh must not parse them.
      appProtocol: {{ ternary "https" "tcp" .Values.cluster.tls.enabled }}
    {{- end }}
{{- end }}
{{- if $coapPorts }}
{{- $udp := $values.udpService | default dict }}
---
# For CoAP over UDP and DTLS.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tickwire.fullname" . }}-udp
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tickwire.labels" . | nindent 4 }}
  {{- with $udp.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $udp.type | default "ClusterIP" }}
  # A DTLS connection, an upload and the acknowledgements of notifications belong to one node.
  sessionAffinity: ClientIP
  {{- with $udp.loadBalancerClass }}
  loadBalancerClass: {{ . | quote }}
  {{- end }}
  {{- with $udp.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- with $udp.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  {{- with $values.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector:
    {{- include "tickwire.selector" . | nindent 4 }}
  ports:
    {{- range $coapPorts }}
    - name: {{ .name }}
      protocol: UDP
      port: {{ .port }}
      # A number, because the pods have names only for their TCP ports.
      targetPort: {{ .podPort }}
      {{- with get ($udp.nodePorts | default dict) .name }}
      nodePort: {{ . }}
      {{- end }}
    {{- end }}
{{- end }}
