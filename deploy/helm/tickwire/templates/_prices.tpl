{{/*
Says whether clients without a token can read prices, for the release .root. .config, the configuration of a canary, is merged last.
This repeats a decision of the server, so tests/deploy/chart/notes.test.mjs compares it with `tickwire config check`.
*/}}
{{- define "tickwire.priceAccess" -}}
{{- $config := include "tickwire.userConfig" . | fromJson }}
{{- $opaque := list }}
{{- range .root.Values.extraEnv }}
{{- $name := upper .name }}
{{- $isLiteral := and .value (not (contains "$(" (toString .value))) }}
{{- $isEvaluated := and $isLiteral (has $name (list "TICKWIRE_AUTH__ANONYMOUS__READ" "TICKWIRE_TOPICS__BUILT_IN")) }}
{{- if and (not $isEvaluated) (regexMatch "^TICKWIRE_(CHANNEL|TOPICS(__BUILT_IN)?|AUTH(__ANONYMOUS(__READ)?)?)(_FILE)?$" $name) }}
{{- $opaque = append $opaque .name }}
{{- end }}
{{- end }}
{{- $default := include "tickwire.anonymousRead" . | eq "true" | ternary "anyone" "token" }}
{{- $groups := include "tickwire.setting" (dict "root" .root "config" .config "key" "topics.built_in") }}
{{- $hasBuiltIn := or (not $groups) (contains "market" $groups) }}
{{- $tickers := include "tickwire.tickerRules" (dict "rules" $config.channel "default" $default "hasBuiltIn" $hasBuiltIn) | fromJson }}
{{- $ifAtCore := empty (include "tickwire.isSite" .root) | ternary "" " if the core cluster allows it" }}
{{- if $opaque -}}
Prices may be public: the chart cannot evaluate {{ join ", " $opaque }} in extraEnv.
{{- else if $tickers.isPublic -}}
Prices are PUBLIC{{ $ifAtCore }}: anyone who can reach the Service can read them without a token
{{- if $tickers.closed }}, except where a rule in config.channel requires one{{ end }}.
To require a token, set config.auth.anonymous.read=false, and use no rule with `join: anyone`.
{{- else if $tickers.open -}}
Some prices are PUBLIC{{ $ifAtCore }}: config.channel opens {{ join ", " $tickers.open }} to clients without a token.
{{- else -}}
Prices are private: clients need a token or an API key.
{{- end }}
{{- end }}

{{/* The value of `auth.anonymous.read`. By default, it is false once the nodes check tokens, grant topics or delay prices. */}}
{{- define "tickwire.anonymousRead" -}}
{{- $isRestricted := .root.Values.auth.tokens.existingSecret }}
{{- range .root.Values.auth.keys }}{{ if and .allow (not .scopes) }}{{ $isRestricted = true }}{{ end }}{{ end }}
{{- $tokenKeys := list "auth.jwt.hs256_secret" "auth.jwt.hs256_secret_file" "auth.jwt.pem" "auth.jwt.pem_file" "auth.jwt.jwks_file" "auth.jwt.jwks_url" }}
{{- range $key := concat $tokenKeys (list "auth.role" "auth.jwt.entitlements_claim" "auth.logic" "market.delay" "market.exchange_delay") }}
{{- $value := include "tickwire.setting" (dict "root" $.root "config" $.config "key" $key) }}
{{- if not (has $value (list "" "[]" "{}")) }}{{ $isRestricted = true }}{{ end }}
{{- end }}
{{- include "tickwire.setting" (dict "root" .root "config" .config "key" "auth.anonymous.read") | default (empty $isRestricted) }}
{{- end }}

{{/*
Applies the channel rules .rules to tickers. .default is the value of a missing `join`, and .hasBuiltIn says whether the built-in rule for tickers is on.
Returns JSON: `isPublic` for tickers in general, and the patterns of the narrower rules that are `open` or `closed`.
*/}}
{{- define "tickwire.tickerRules" -}}
{{- $general := "" }}
{{- $open := list }}
{{- $closed := list }}
{{- range $rule := .rules }}
{{- $pattern := toString $rule.pattern }}
{{- $prefix := trimSuffix "*" $pattern }}
{{- $kind := toString $rule.kind | trim | lower }}
{{- $join := $rule.join | default $.default | toString | trim | lower }}
{{- $applies := and (not $general) (ne $kind "app") }}
{{- range concat $open $closed }}
{{- if and (hasSuffix "*" .) (hasPrefix (trimSuffix "*" .) $pattern) }}{{ $applies = false }}{{ end }}
{{- end }}
{{- if and $applies (hasSuffix "*" $pattern) (hasPrefix $prefix "ticker:") }}
{{- $yieldsToBuiltIn := and $.hasBuiltIn (ne $kind "ticker") (not (hasPrefix "ticker" $prefix)) }}
{{- $general = ternary $.default $join $yieldsToBuiltIn }}
{{- else if and $applies (hasPrefix "ticker:" $pattern) }}
{{- if eq $join "anyone" }}{{ $open = append $open $pattern }}{{ else }}{{ $closed = append $closed $pattern }}{{ end }}
{{- end }}
{{- end }}
{{- dict "isPublic" (eq ($general | default .default) "anyone") "open" $open "closed" $closed | toJson }}
{{- end }}
