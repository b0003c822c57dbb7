{{- $lagMillis := include "tickwire.lagMillis" . | int }}
{{- with .Values.autoscaling }}
{{- $behavior := deepCopy (.behavior | default dict) }}
{{- /* An autoscaler does not retire a node, so its history and its unsent ticks would stay on its volumes. */}}
{{- if include "tickwire.volumes" $ }}
{{- $_ := set $behavior "scaleDown" (merge ($behavior.scaleDown | default dict) (dict "selectPolicy" "Disabled")) }}
{{- end }}
{{- if and .enabled (not .keda.prometheus) }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ include "tickwire.fullname" $ | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "tickwire.labels" $ | nindent 4 }}
  annotations:
    # When `autoscaling.keda` is turned on, Helm creates the ScaledObject before it deletes this object. Without this annotation, KEDA would reject the ScaledObject.
    validations.keda.sh/hpa-ownership: "false"
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: {{ include "tickwire.workloadKind" $ }}
    name: {{ include "tickwire.fullname" $ | quote }}
  minReplicas: {{ .minReplicas }}
  maxReplicas: {{ .maxReplicas }}
  metrics:
    {{- if .connections }}
    - type: Pods
      pods:
        metric: {name: tickwire_connections}
        target: {type: AverageValue, averageValue: {{ .connections | toString | quote }}}
    {{- end }}
    {{- if $lagMillis }}
    - type: Pods
      pods:
        metric: {name: tickwire_delivery_lag_p99_seconds}
        target: {type: AverageValue, averageValue: {{ $lagMillis }}m}
    {{- end }}
    {{- with .metrics }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with $behavior }}
  behavior:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- else if .enabled }}
{{- /* Pod names are NAME-HASH-RANDOM; Kubernetes cuts a long name before the last five characters. HASH and RANDOM contain no vowels, so the pattern does not match canary pods. */}}
{{- $made := "[b-df-hj-np-tv-z2-9]" }}
{{- $suffix := printf "%s{3,10}-?%s{5}" $made $made }}
{{- $isStatefulSet := eq "StatefulSet" (include "tickwire.workloadKind" $) }}
{{- /* The pods of a StatefulSet are NAME-0, NAME-1 and so on. */}}
{{- if $isStatefulSet }}{{ $suffix = "[0-9]+" }}{{ end }}
{{- $pods := printf "namespace=%q,pod=~%q" $.Release.Namespace (printf "%s-%s" (include "tickwire.fullname" $) $suffix) }}
{{- /* An empty result must be an error. If KEDA took it for zero, it would remove nodes. */}}
{{- $server := merge (deepCopy (.keda.metadata | default dict)) (dict "serverAddress" .keda.prometheus "ignoreNullValues" "false") }}
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: {{ include "tickwire.fullname" $ | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "tickwire.labels" $ | nindent 4 }}
spec:
  scaleTargetRef:
    {{- if $isStatefulSet }}
    apiVersion: apps/v1
    kind: StatefulSet
    {{- end }}
    name: {{ include "tickwire.fullname" $ | quote }}
  minReplicaCount: {{ .minReplicas }}
  maxReplicaCount: {{ .maxReplicas }}
  {{- with $behavior }}
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        {{- toYaml . | nindent 8 }}
  {{- end }}
  triggers:
    {{- if .connections }}
    - type: prometheus
      metricType: AverageValue
      {{- with .keda.authenticationRef }}
      authenticationRef: {{ toJson . }}
      {{- end }}
      metadata:
        {{- toYaml $server | nindent 8 }}
        query: sum(tickwire_connections{ {{- $pods -}} })
        threshold: {{ .connections | toString | quote }}
    {{- end }}
    {{- if $lagMillis }}
    - type: prometheus
      metricType: Value
      {{- with .keda.authenticationRef }}
      authenticationRef: {{ toJson . }}
      {{- end }}
      metadata:
        {{- toYaml $server | nindent 8 }}
        # A rule of `prometheusRule` records this metric.
        query: max(tickwire:delivery_lag_seconds:p99{ {{- $pods -}} })
        threshold: {{ divf $lagMillis 1000 | toString | quote }}
    {{- end }}
    {{- with .metrics }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}
