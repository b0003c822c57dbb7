{{- $name := include "tickwire.fullname" . }}
{{- with .Values.ingress }}
{{- if .enabled }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "tickwire.labels" $ | nindent 4 }}
  {{- /* Nodes with a certificate accept only TLS. */}}
  {{- $https := dict }}
  {{- if $.Values.tls.existingSecret }}{{ $https = dict "nginx.ingress.kubernetes.io/backend-protocol" "HTTPS" }}{{ end }}
  {{- with merge (deepCopy (.annotations | default dict)) $https }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  {{- with .tlsSecret }}
  tls:
    - secretName: {{ . | quote }}
      hosts: {{ toJson $.Values.ingress.hosts }}
  {{- end }}
  rules:
    {{- range .hosts }}
    - host: {{ . | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ $name | quote }}
                port: {name: http}
    {{- end }}
{{- end }}
{{- end }}
{{- /* The routes spell out the defaults that Kubernetes would add, which Argo CD reports as drift. */}}
{{- with .Values.httpRoute }}
{{- if .enabled }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ $name | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "tickwire.labels" $ | nindent 4 }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  parentRefs:
    {{- include "tickwire.parentRefs" .parentRefs | trim | nindent 4 }}
  {{- with .hostnames }}
  hostnames: {{ toJson . }}
  {{- end }}
  rules:
    - backendRefs:
        - group: ""
          kind: Service
          name: {{ $name | quote }}
          weight: 1
          port: {{ $.Values.service.port }}
      matches:
        - path: {type: PathPrefix, value: /}
      {{- with .timeouts }}
      # A socket is a single request that can last for days.
      timeouts:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
{{- end }}
{{- with .Values.grpcRoute }}
{{- if .enabled }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata:
  name: {{ $name | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "tickwire.labels" $ | nindent 4 }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  parentRefs:
    {{- include "tickwire.parentRefs" .parentRefs | trim | nindent 4 }}
  {{- with .hostnames }}
  hostnames: {{ toJson . }}
  {{- end }}
  rules:
    - backendRefs:
        - group: ""
          kind: Service
          name: {{ $name | quote }}
          weight: 1
          port: {{ $.Values.service.grpcPort }}
{{- end }}
{{- end }}
