{{- $name := include "tickwire.fullname" . }}
{{- with .Values.podMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "tickwire.labelsWith" (dict "root" $ "labels" .labels) | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "tickwire.selector" $ | nindent 6 }}
  podMetricsEndpoints:
    - port: admin
      {{- with .interval }}
      interval: {{ . }}
      {{- end }}
      {{- with .relabelings }}
      relabelings:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .metricRelabelings }}
      metricRelabelings:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
{{- end }}
{{- with .Values.serviceMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "tickwire.labelsWith" (dict "root" $ "labels" .labels) | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "tickwire.selector" $ | nindent 6 }}
      # Select only the headless Service. With the other Services, every node would be scraped twice.
      app.kubernetes.io/component: mesh
  endpoints:
    - port: admin
      {{- with .interval }}
      interval: {{ . }}
      {{- end }}
      {{- with .relabelings }}
      relabelings:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .metricRelabelings }}
      metricRelabelings:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
{{- end }}
{{- with .Values.prometheusRule }}
{{- $rules := $.Files.Get "files/alerts.yaml" }}
{{- if and .enabled $rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "tickwire.labelsWith" (dict "root" $ "labels" .labels) | nindent 4 }}
spec:
  {{- if .runbookUrl }}
  {{- include "tickwire.linkedRules" (dict "rules" $rules "runbookUrl" .runbookUrl) | nindent 2 }}
  {{- else }}
  {{- $rules | nindent 2 }}
  {{- end }}
{{- end }}
{{- end }}
{{- with .Values.dashboards }}
{{- if .enabled }}
{{- range $path, $bytes := $.Files.Glob "files/dashboards/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard-{{ base $path | trimSuffix ".json" }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "tickwire.labelsWith" (dict "root" $ "labels" $.Values.dashboards.labels) | nindent 4 }}
  {{- with $.Values.dashboards.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  {{ base $path }}: |
    {{- $bytes | toString | nindent 4 }}
{{- end }}
{{- end }}
{{- end }}
