{{/*
Values of 0.7.0 with which the nodes would refuse to start. Helm refuses them first, so that no pod is replaced.
All templates take the release .root, and .config, the configuration of a canary.
This repeats decisions of the server, so tests/deploy/chart/upgrade.test.mjs compares them with `tickwire config check`.
*/}}
{{- define "tickwire.checkUpgrade" -}}
{{- $steps := "See docs/upgrades.md#from-070." }}
{{- $edition := include "tickwire.setting" (dict "root" .root "config" .config "key" "edition") }}
{{- if not (has $edition (list "" "?" "2027")) }}
{{- fail (printf "config.edition is %s, but the defaults of edition 2027 now apply to all. Check what they change for you, and then remove it, or set 2027. %s" $edition $steps) }}
{{- end }}
{{- range $key, $removed := .root.Files.Get "files/removed-settings.json" | fromJson }}
{{- $value := include "tickwire.setting" (dict "root" $.root "config" $.config "key" $key) }}
{{- if not (has $value (list "" "?" $removed.applies)) }}
{{- fail (printf "%s no longer exists, so remove it from config, canary.config and extraEnv. %s %s" $key $removed.step $steps) }}
{{- end }}
{{- end }}
{{- $jwt := ((include "tickwire.userConfig" . | fromJson).auth).jwt | default dict }}
{{- range $claim := list "issuer" "audience" }}
{{- $value := include "tickwire.setting" (dict "root" $.root "config" $.config "key" (printf "auth.jwt.%s" $claim)) }}
{{- if and (or $jwt.jwks_url $jwt.pem $jwt.pem_file) (not $value) }}
{{- fail (printf "config.auth.jwt.%s is missing, so the public keys would also verify tokens that were issued for others. Set it to the value in your tokens. %s" $claim $steps) }}
{{- end }}
{{- end }}
{{- if not $edition }}
{{- with include "tickwire.newGrant" . | trim }}{{ fail (printf "%s %s" . $steps) }}{{ end }}
{{- end }}
{{- end }}

{{/* Says what the values must state, if they would otherwise grant more than in 0.7.0 without an edition. */}}
{{- define "tickwire.newGrant" -}}
{{- $config := include "tickwire.userConfig" . | fromJson }}
{{- $rules := list }}
{{- $hasRulesInEnv := false }}
{{- range .root.Values.extraEnv }}{{ if regexMatch "^TICKWIRE_CHANNEL(_FILE)?$" (upper .name) }}{{ $hasRulesInEnv = true }}{{ end }}{{ end }}
{{- range $config.channel }}
{{- if and (not $hasRulesInEnv) (ne (toString .kind | trim | lower) "app") }}{{ $rules = append $rules . }}{{ end }}
{{- end }}
{{- $added := include "tickwire.addedRules" (dict "root" .root "rules" $rules) }}
{{- if and $rules $added (not (include "tickwire.setting" (dict "root" .root "config" .config "key" "topics.built_in"))) }}
config.topics.built_in is missing, and config.channel leaves out {{ $added }}. To serve these topics too, set it to [market, devices]. To serve only your own rules, set it to [].
{{- end }}
{{- range $rules }}
{{- if regexMatch "^(book|trades):" (toString .pattern) }}
config.channel has a rule for {{ .pattern }}, but these topics carry market data. Remove the rule, or choose another prefix.
{{- end }}
{{- end }}
{{- $limit := include "tickwire.setting" (dict "root" .root "config" .config "key" "sessions.limit") }}
{{- $hasLimit := or (regexMatch "^(true|[1-9][0-9_]*)$" $limit) ((($config.auth).jwt).sessions_claim) }}
{{- range ($config.auth).role }}{{ if .sessions }}{{ $hasLimit = true }}{{ end }}{{ end }}
{{- if and $hasLimit (not (include "tickwire.setting" (dict "root" .root "config" .config "key" "sessions.count"))) }}
config.sessions.count is missing, but a session limit needs it. Set it to logins if all tabs of a login are one session in your licence, or else to connections.
{{- end }}
{{- end }}

{{/* The patterns of the built-in rules that would join .rules. A catch-all of another kind does not replace a built-in rule. */}}
{{- define "tickwire.addedRules" -}}
{{- $values := .root.Values }}
{{- $builtIn := dict "ticker:" "ticker" }}
{{- $hasDevices := or $values.service.mqttPort $values.service.mqttsPort (include "tickwire.coapPorts" .root) ($values.app).ports }}
{{- range $values.auth.keys }}{{ if .publish }}{{ $hasDevices = true }}{{ end }}{{ end }}
{{- if $hasDevices }}{{ $builtIn = merge $builtIn (dict "device:" "topic" "user:" "topic" "" "topic") }}{{ end }}
{{- $added := list }}
{{- range $names, $kind := $builtIn }}
{{- $first := dict }}
{{- range $.rules }}
{{- $pattern := toString .pattern }}
{{- if and (not $first) (hasSuffix "*" $pattern) (hasPrefix (trimSuffix "*" $pattern) $names) }}{{ $first = . }}{{ end }}
{{- end }}
{{- $isCatchAll := not (hasPrefix (trimSuffix ":" $names) (toString $first.pattern)) }}
{{- if or (not $first) (and $isCatchAll (ne (toString $first.kind | trim | lower) $kind)) }}{{ $added = append $added (printf "%s*" $names) }}{{ end }}
{{- end }}
{{- join ", " $added }}
{{- end }}

{{/* The removed settings that the values still have. */}}
{{- define "tickwire.removedSettings" -}}
{{- $found := list }}
{{- range $key, $_ := .root.Files.Get "files/removed-settings.json" | fromJson }}
{{- if include "tickwire.setting" (dict "root" $.root "config" $.config "key" $key) }}{{ $found = append $found $key }}{{ end }}
{{- end }}
{{- join ", " $found }}
{{- end }}
