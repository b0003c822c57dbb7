{{- include "tickwire.checks" . }}
{{- $name := include "tickwire.fullname" . }}
{{- $replicas := ternary nil (int .Values.replicas) .Values.autoscaling.enabled }}
{{- $node := dict "root" . "name" $name "component" "node" "replicas" $replicas "image" dict "config" dict }}
{{- $canary := dict "root" . "name" (printf "%s-canary" $name) "component" "canary" "replicas" (int .Values.canary.replicas) "image" .Values.canary.image "config" .Values.canary.config }}
{{- range ternary (list $node $canary) (list $node) (gt (int .Values.canary.replicas) 0) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .name | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "tickwire.labels" $ | nindent 4 }}
data:
  {{- if include "tickwire.isCluster" $ }}
  {{- /* Nodes watch this file, so scaling restarts none of them. Canaries come and go, and do not count. */}}
  expected-nodes: {{ ternary $.Values.autoscaling.minReplicas $.Values.replicas $.Values.autoscaling.enabled | max 1 | quote }}
  {{- end }}
  tickwire.toml: |
    {{- include "tickwire.toml" . | nindent 4 | replace "\n    \n" "\n\n" }}
---
{{ include "tickwire.workload" . }}
{{- end }}
