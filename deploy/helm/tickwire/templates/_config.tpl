{{/* The configuration that the chart itself sets. `config` is merged over it. */}}
{{- define "tickwire.settings" -}}
{{- $values := .Values }}
{{- $secrets := "/run/secrets/tickwire" }}
{{- $headless := printf "%s-headless" (include "tickwire.fullname" .) }}
{{- with $values.cluster }}
{{- if include "tickwire.isCluster" $ }}
cluster:
  name: {{ .name | default (printf "%s/%s" $.Release.Namespace (include "tickwire.fullname" $)) | quote }}
  {{- if eq .discovery "kubernetes" }}
  discovery: kubernetes
  service: {{ $headless }}
  {{- else }}
  discovery: dns_srv
  dns_name: _mesh._tcp.{{ $headless }}
  {{- end }}
  secret_file: {{ $secrets }}/cluster/secret
  {{- if .previousSecretKey }}
  secret_previous_file: {{ $secrets }}/cluster/previous
  {{- end }}
  {{- if .tls.enabled }}
  tls:
    cert: {{ $secrets }}/mesh/tls.crt
    key: {{ $secrets }}/mesh/tls.key
    ca: {{ $secrets }}/mesh/ca.crt
    server_name: {{ include "tickwire.meshName" $ }}
  {{- end }}
{{- end }}
{{- end }}
{{- if include "tickwire.isSite" . }}
edge:
  core: {{ toJson $values.edge.core }}
  key_file: {{ $secrets }}/edge/key
  {{- if $values.edge.ca.existingSecret }}
  ca: {{ $secrets }}/edge/ca.crt
  {{- end }}
  {{- if $values.edge.volume.enabled }}
  path: /var/lib/edge/site
  {{- end }}
{{- end }}
drain:
  # `preStop` already waits before the node gets its SIGTERM.
  delay: 0s
  spread: {{ $values.drain.spreadSeconds }}s
  deadline: {{ $values.drain.deadlineSeconds }}s
log:
  format: json
{{- if $values.autoscaling.enabled }}
limits:
  # For event streams, gRPC subscriptions and documents, which the balance does not move.
  max_connection_age: 1h
{{- if include "tickwire.isSite" . }}
balance:
  # The nodes of a site do not know each other, so only the maximum age can move their sockets.
  enabled: false
{{- end }}
{{- end }}
{{- if and (include "tickwire.hasProxyProtocol" $values.service) (or $values.service.mqttPort $values.service.mqttsPort (include "tickwire.coapPorts" .) ($values.app).ports) }}
# This also applies to CoAP over TCP and to the ports of own code. The other ports recognise the header without a setting.
mqtt:
  proxy_protocol: true
{{- end }}
{{- $listen := dict }}
{{- if $values.tls.existingSecret }}
{{- $_ := set $listen "tls" (dict "cert" (printf "%s/public/tls.crt" $secrets) "key" (printf "%s/public/tls.key" $secrets)) }}
{{- end }}
{{- range ($values.app).ports }}
{{- $address := dict .name (printf "%s:%d" $values.bindAddress (int .port)) }}
{{- $_ := merge $listen (dict (ternary "app" "app_tls" (not .tls)) $address) }}
{{- end }}
{{- with $listen }}
listen: {{ toJson . }}
{{- end }}
{{- if or $values.auth.keys $values.auth.tokens.existingSecret }}
auth:
  {{- if $values.auth.tokens.existingSecret }}
  jwt:
    hs256_secret_file: {{ $secrets }}/tokens/secret
  {{- end }}
  {{- with $values.auth.keys }}
  key:
    {{- range . }}
    - name: {{ .name | quote }}
      secret_file: {{ $secrets }}/keys/{{ .name }}
      {{- with .pskEncoding }}
      psk_encoding: {{ . }}
      {{- end }}
      {{- with .scopes }}
      scopes: {{ toJson . }}
      {{- end }}
      {{- range $list, $patterns := pick . "allow" "publish" "devices" }}
      {{- with $patterns }}
      {{ $list }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      {{- with .expires }}
      expires: {{ . | quote }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Not empty if the public ports have a certificate. */}}
{{- define "tickwire.hasCertificate" -}}
{{- if or .Values.tls.existingSecret (((.Values.config).listen).tls).cert }}true{{ end }}
{{- end }}

{{/* The open ports of CoAP. Each has UDP. Without a certificate, coaps has no TCP. */}}
{{- define "tickwire.coapPorts" -}}
{{- with .Values.service.coapPort }}
- {name: coap, port: {{ . }}, podPort: 5683, hasTcp: true}
{{- end }}
{{- with .Values.service.coapsPort }}
- {name: coaps, port: {{ . }}, podPort: 5684, hasTcp: {{ not (empty (include "tickwire.hasCertificate" $)) }}}
{{- end }}
{{- end }}

{{/* Not empty if the annotations of a Service make a load balancer of AWS send the PROXY header. */}}
{{- define "tickwire.hasProxyProtocol" -}}
{{- $annotations := .annotations | default dict }}
{{- $prefix := "service.beta.kubernetes.io/aws-load-balancer" }}
{{- $hasAnnotation := eq "*" (get $annotations (printf "%s-proxy-protocol" $prefix)) }}
{{- $hasAttribute := contains "proxy_protocol_v2.enabled=true" (get $annotations (printf "%s-target-group-attributes" $prefix)) }}
{{- if or $hasAnnotation $hasAttribute }}true{{ end }}
{{- end }}

{{/* The host name in the certificates of all nodes. */}}
{{- define "tickwire.meshName" -}}
{{ include "tickwire.fullname" . }}-headless.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "tickwire.meshSecret" -}}
{{ .Values.cluster.tls.existingSecret | default (printf "%s-mesh" (include "tickwire.fullname" .)) }}
{{- end }}

{{/* The settings in tickwire.toml for the release .root, as JSON. .config, the configuration of a canary, is merged last. */}}
{{- define "tickwire.nodeSettings" -}}
{{- $settings := include "tickwire.settings" .root | fromYaml }}
{{- range list (include "tickwire.impliedSettings" . | fromYaml) .root.Values.config .config }}
{{- include "tickwire.lay" (dict "table" $settings "over" (. | default dict | deepCopy)) }}
{{- end }}
{{- /* YAML reads `off` without quotes as false. */}}
{{- range $delays := list ($settings.market).delay ($settings.market).exchange_delay }}
{{- if kindIs "map" $delays }}
{{- range $symbols, $delay := $delays }}{{ if eq (toString $delay) "false" }}{{ $_ := set $delays $symbols "off" }}{{ end }}{{ end }}
{{- end }}
{{- end }}
{{- toJson $settings }}
{{- end }}

{{/* The text of tickwire.toml, with the parameters of `tickwire.nodeSettings`. */}}
{{- define "tickwire.toml" -}}
{{- $settings := include "tickwire.nodeSettings" . | fromJson }}
{{- include "tickwire.table" (dict "path" "" "head" "" "table" $settings) | trim }}
{{- end }}

{{/*
Merges .over into .table, in place. `key: null` removes a key that the chart sets. A table that is null is ignored: that happens when all of its lines are commented out.
*/}}
{{- define "tickwire.lay" -}}
{{- range $key, $value := .over }}
{{- $old := get $.table $key }}
{{- if and (kindIs "map" $old) (kindIs "map" $value) }}
{{- include "tickwire.lay" (dict "table" $old "over" $value) }}
{{- else if not (and (kindIs "map" $old) (kindIs "invalid" $value)) }}
{{- $_ := set $.table $key $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* Writes a table as TOML: header, values, then nested tables. Helm's toToml is not used, because it writes integers as 1000.0. */}}
{{- define "tickwire.table" -}}
{{- $path := .path }}
{{- $lines := list }}
{{- range $key, $value := .table }}
{{- if not (or (kindIs "invalid" $value) (kindIs "map" $value) (eq "true" (include "tickwire.isTables" $value))) }}
{{- $lines = append $lines (printf "%s = %s" (include "tickwire.key" $key) (toJson $value)) }}
{{- end }}
{{- end }}
{{- if and .head (or $lines .always) }}

{{ .head }}
{{- end }}
{{- range $lines }}
{{ . }}
{{- end }}
{{- range $key, $value := .table }}
{{- $path := printf "%s%s" $path (include "tickwire.key" $key) }}
{{- if kindIs "map" $value }}
{{- include "tickwire.table" (dict "path" (printf "%s." $path) "head" (printf "[%s]" $path) "table" $value) }}
{{- else if eq "true" (include "tickwire.isTables" $value) }}
{{- range $value }}
{{- include "tickwire.table" (dict "path" (printf "%s." $path) "head" (printf "[[%s]]" $path) "table" . "always" true) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- define "tickwire.isTables" -}}
{{- if kindIs "slice" . }}{{ if . }}{{ kindIs "map" (first .) }}{{ end }}{{ end }}
{{- end }}

{{- define "tickwire.key" -}}
{{ regexMatch "^[A-Za-z0-9_-]+$" . | ternary . (toJson .) }}
{{- end }}
