{{/* The longest label that contains it is NAME-test. Labels have at most 63 characters. */}}
{{- define "tickwire.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 58 | trimSuffix "-" }}
{{- end }}

{{/*
The longest name that contains it is NAME-headless. Names have at most 63 characters. A longer name is cut and gets a hash of the full name, because several
subcharts of one parent chart can differ only at the end of their names.
*/}}
{{- define "tickwire.fullname" -}}
{{- $name := include "tickwire.name" . }}
{{- if .Values.fullnameOverride }}
{{- .Values.fullnameOverride | trunc 54 | trimSuffix "-" }}
{{- else if contains $name .Release.Name }}
{{- .Release.Name | trunc 54 | trimSuffix "-" }}
{{- else }}
{{- $full := printf "%s-%s" .Release.Name $name }}
{{- if gt (len $full) 54 }}{{ $full = printf "%s-%s" (trunc 45 $full | trimSuffix "-") (sha256sum $full | trunc 8) }}{{ end }}
{{- $full }}
{{- end }}
{{- end }}

{{/* Selects all nodes of this release. It contains no version, because selectors cannot be changed later. */}}
{{- define "tickwire.selector" -}}
app.kubernetes.io/name: {{ include "tickwire.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "tickwire.labels" -}}
{{ include "tickwire.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | replace "+" "_" | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service | quote }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | quote }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The common labels merged with .labels, which override them: a key must not occur twice. */}}
{{- define "tickwire.labelsWith" -}}
{{- merge (deepCopy (.labels | default dict)) (include "tickwire.labels" .root | fromYaml) | toYaml }}
{{- end }}

{{- define "tickwire.serviceAccountName" -}}
{{- if .Values.serviceAccount.create }}
{{- default (include "tickwire.fullname" .) .Values.serviceAccount.name }}
{{- else }}
{{- default "default" .Values.serviceAccount.name }}
{{- end }}
{{- end }}

{{/* The image. .override (tag, digest) overrides the values. */}}
{{- define "tickwire.image" -}}
{{- $image := .root.Values.image }}
{{- $registry := default $image.registry (.root.Values.global | default dict).imageRegistry }}
{{- $tag := .override.tag | default $image.tag | default (.root.Chart.AppVersion | replace "+" "_") }}
{{- $digest := .override.digest | default (ternary "" $image.digest (ne "" (.override.tag | default ""))) }}
{{- with $registry }}{{ . }}/{{ end }}{{ $image.repository }}
{{- if $digest }}@{{ $digest }}{{ else }}:{{ $tag }}{{ end }}
{{- end }}

{{- define "tickwire.pullSecrets" -}}
{{- $names := list }}
{{- range concat ((.Values.global | default dict).imagePullSecrets | default list) (.Values.imagePullSecrets | default list) }}
{{- $names = append $names (kindIs "map" . | ternary (get (kindIs "map" . | ternary . dict) "name") .) }}
{{- end }}
{{- with uniq $names }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Expected number of nodes, canaries included. With autoscaling: the minimum. */}}
{{- define "tickwire.nodes" -}}
{{- $values := .Values }}
{{- add (ternary $values.autoscaling.minReplicas $values.replicas $values.autoscaling.enabled) $values.canary.replicas }}
{{- end }}

{{/* Target delivery lag for autoscaling. By default it is used only if this release records it: an autoscaler that cannot read one of its metrics removes no nodes. */}}
{{- define "tickwire.lagMillis" -}}
{{- $set := .Values.autoscaling.lagMillis }}
{{- if kindIs "invalid" $set }}{{ ternary 100 0 .Values.prometheusRule.enabled }}{{ else }}{{ $set }}{{ end }}
{{- end }}

{{/* Labels of the pod of `helm test`. They differ from those of the nodes, so that no Service selects it. */}}
{{- define "tickwire.testSelector" -}}
app.kubernetes.io/name: {{ include "tickwire.name" . }}-test
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The parents of a route, with the defaults of the Gateway API. An empty group stays, because it is that of a Service. */}}
{{- define "tickwire.parentRefs" -}}
{{- range . }}
{{- $parent := dict "group" "gateway.networking.k8s.io" "kind" "Gateway" }}
{{- include "tickwire.lay" (dict "table" $parent "over" .) }}
{{ list $parent | toYaml }}
{{- end }}
{{- end }}
