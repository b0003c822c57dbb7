{{/*
The directories and files that the configuration names. The root file system of a pod is read-only, so each directory that a node writes to needs a volume.
All templates take the release .root, and .config, the configuration of a canary.
*/}}

{{/* The configuration in the values, as JSON. */}}
{{- define "tickwire.userConfig" -}}
{{- $config := dict }}
{{- range list .root.Values.config .config }}
{{- include "tickwire.lay" (dict "table" $config "over" (. | default dict | deepCopy)) }}
{{- end }}
{{- toJson $config }}
{{- end }}

{{/* The value of the setting .key in `extraEnv`: "?" if only the pod will know it, and empty if it is not there. */}}
{{- define "tickwire.fromEnv" -}}
{{- $variable := printf "TICKWIRE_%s" (.key | replace "." "__" | upper) }}
{{- $table := regexReplaceAll "__.*" $variable "" }}
{{- $key := splitList "." .key | last }}
{{- $found := "" }}
{{- range .root.Values.extraEnv }}
{{- $name := upper .name }}
{{- $value := .value | default "" | toString | trimAll "\"'" }}
{{- if and (eq $name $variable) $value (not (contains "$(" $value)) }}
{{- $found = $value }}
{{- else if or (eq (trimSuffix "_FILE" $name) $variable) (and (eq $name $table) (contains $key $value)) }}
{{- $found = "?" }}
{{- end }}
{{- end }}
{{- $found }}
{{- end }}

{{/*
The setting .key from `extraEnv` or the configuration, in one spelling: lower case, switches as true or false, and lists as words with commas, or [] without any.
It is "?" if only the pod will know it, and empty if it is not set.
*/}}
{{- define "tickwire.setting" -}}
{{- $value := include "tickwire.userConfig" . | fromJson }}
{{- range splitList "." .key }}{{ $value = kindIs "map" $value | ternary $value dict | pluck . | first }}{{ end }}
{{- $text := include "tickwire.fromEnv" . | default (kindIs "invalid" $value | ternary "" (toJson $value)) }}
{{- if $text }}
{{- $words := regexReplaceAll `[\[\]"'\s]` (lower $text) "" }}
{{- $switches := dict "yes" "true" "on" "true" "1" "true" "no" "false" "off" "false" "0" "false" }}
{{- get $switches $words | default $words | default "[]" }}
{{- end }}
{{- end }}

{{/* Not empty if some symbols have delayed copies. */}}
{{- define "tickwire.hasDelay" -}}
{{- $market := (include "tickwire.userConfig" . | fromJson).market | default dict }}
{{- range $key := list "delay" "exchange_delay" }}
{{- $delays := get $market $key }}
{{- if kindIs "map" $delays }}
{{- range $delays }}{{ if and . (ne (toString . | lower) "off") }}true{{ end }}{{ end }}
{{- else if $delays }}true
{{- end }}
{{- include "tickwire.fromEnv" (dict "root" $.root "key" (printf "market.%s" $key)) }}
{{- end }}
{{- end }}

{{/* The directories that the chart chooses, because another setting needs them. */}}
{{- define "tickwire.impliedSettings" -}}
{{- $values := .root.Values }}
{{- $hasOwnLog := include "tickwire.fromEnv" (dict "root" .root "key" "tick_log.path") }}
{{- if ($values.tickLog).enabled }}
tick_log:
  path: /var/lib/ticks/log
{{- else if and (include "tickwire.hasDelay" .) (not $hasOwnLog) }}
tick_log:
  path: /var/lib/ticks/log
  # A limit, because an emptyDir shares the disk of its machine.
  bytes: 4GiB
{{- end }}
{{- $hasOwnRecords := include "tickwire.fromEnv" (dict "root" .root "key" "sessions.path") }}
{{- $isBesideTicks := and ($values.tickLog).enabled (ne "embedded" (include "tickwire.storeKind" .root)) }}
sessions:
  {{- if and (include "tickwire.hasSessionSink" .) (not $hasOwnRecords) }}
  path: {{ ternary "/var/lib/ticks/sessions" "/var/lib/tickwire/sessions" (not (not $isBesideTicks)) }}
  {{- end }}
  {{- if $values.temporaryLogs }}
  bytes: 1GiB
  {{- end }}
{{- end }}

{{- define "tickwire.hasSessionSink" -}}
{{- range (include "tickwire.userConfig" . | fromJson).sink }}
{{- if eq (toString .what | trim | lower) "sessions" }}true{{ end }}
{{- end }}
{{- end }}

{{/* The mounts of a node, without the temporary volumes. `problem` says why a node cannot keep its data there. */}}
{{- define "tickwire.mounts" -}}
{{- $values := .root.Values }}
- {path: /etc/tickwire, problem: is read-only, isFixed: true}
{{- if include "tickwire.secretSources" .root }}
- {path: /run/secrets/tickwire, problem: is read-only, isFixed: true}
{{- end }}
{{- range include "tickwire.volumes" .root | fromYamlArray }}
- {path: {{ .path }}}
{{- end }}
{{- $hasSeveral := or $values.autoscaling.enabled (gt (int (include "tickwire.nodes" .root)) 1) }}
{{- range $mount := $values.extraVolumeMounts }}
{{- $volume := dict }}
{{- range $values.extraVolumes }}{{ if eq .name $mount.name }}{{ $volume = . }}{{ end }}{{ end }}
- path: {{ clean $mount.mountPath | quote }}
  {{- if or $mount.readOnly (pick $volume "configMap" "secret" "projected" "downwardAPI" "image") }}
  problem: is read-only
  {{- else if and $hasSeveral (pick $volume "persistentVolumeClaim" "nfs") (not $mount.subPathExpr) }}
  problem: is shared by all pods, but each node needs its own directory
  {{- end }}
{{- end }}
{{- end }}

{{/* The innermost of .mounts that contains .path, as JSON. */}}
{{- define "tickwire.mountOf" -}}
{{- $found := dict }}
{{- range .mounts }}
{{- if and (hasPrefix (printf "%s/" .path) (printf "%s/" $.path)) (gt (len .path) (len ($found.path | default ""))) }}{{ $found = . }}{{ end }}
{{- end }}
{{- toJson $found }}
{{- end }}

{{/*
An emptyDir for each log that no other volume holds, as JSON in `volumes`. A draining node empties both logs, but a killed pod loses them, so that needs
`temporaryLogs`. Fails if a directory can have no volume.
*/}}
{{- define "tickwire.temporaryVolumes" -}}
{{- $settings := include "tickwire.nodeSettings" . | fromJson }}
{{- $mounts := include "tickwire.mounts" . | fromYamlArray }}
{{- $volumes := list }}
{{- range $table := list "store" "edge" "tick_log" "sessions" }}
{{- $key := printf "%s.path" $table }}
{{- $written := include "tickwire.fromEnv" (dict "root" $.root "key" $key) | default (get $settings $table | default dict).path | default "" | toString }}
{{- $storeKind := include "tickwire.fromEnv" (dict "root" $.root "key" "store.kind") | default (include "tickwire.storeKind" $.root) }}
{{- if eq $table "store" }}{{ $written = $written | default "/var/lib/tickwire" }}{{ end }}
{{- if and $written (ne $written "?") (or (ne $table "store") (eq $storeKind "embedded")) }}
{{- /* The working directory of the image is the root. */}}
{{- $path := printf "/%s" $written | clean }}
{{- $mount := include "tickwire.mountOf" (dict "mounts" $mounts "path" $path) | fromJson }}
{{- if $mount.problem }}
{{- fail (printf "%s is %q, in the volume at %s, which %s. Name a directory such as /var/lib/%s." $key $written $mount.path $mount.problem $table) }}
{{- else if and (not $mount) (has $table (list "store" "edge")) }}
{{- $value := ternary "store.kind=embedded" "edge.volume.enabled=true" (eq $table "store") }}
{{- fail (printf "With extraEnv, %s is %q, but no volume is mounted there. Remove the variable and set %s, which gives each node a volume." $key $written $value) }}
{{- else if not $mount }}
{{- range $mounts }}
{{- if and .isFixed (hasPrefix (trimSuffix "/" $path | printf "%s/") .path) }}
{{- fail (printf "%s is %q, which contains %s. Name a directory of its own, such as /var/lib/%s." $key $written .path $table) }}
{{- end }}
{{- end }}
{{- $what := ternary "The ticks that wait for their delay" "The session records" (eq $table "tick_log") }}
{{- $also := ternary "" ", and remove sessions.path or set it to /var/lib/ticks/sessions" (eq $table "tick_log") }}
{{- include "tickwire.requireTemporaryLogs" (dict "root" $.root "what" (printf "%s in %s" $what $path) "also" $also) }}
{{- $limit := include "tickwire.sizeLimit" (dict "root" $.root "settings" $settings "table" $table) }}
{{- $volumes = append $volumes (dict "name" (printf "tickwire-%s" $table | replace "_" "-") "path" $path "sizeLimit" $limit) }}
{{- end }}
{{- end }}
{{- end }}
{{- $letters := "/var/lib/tickwire/dead-letters" }}
{{- $hasLog := or ($settings.tick_log).path (include "tickwire.fromEnv" (dict "root" .root "key" "tick_log.path")) }}
{{- $hasPlace := or $hasLog (eq "embedded" (include "tickwire.storeKind" .root)) (include "tickwire.mountOf" (dict "mounts" $mounts "path" $letters) | fromJson) }}
{{- if and (include "tickwire.feedsWithLocalLetters" $settings) (not $hasPlace) }}
{{- include "tickwire.requireTemporaryLogs" (dict "root" .root "what" "The dead letters of feeds without `dead_letters`" "also" "") }}
{{- $volumes = append $volumes (dict "name" "tickwire-dead-letters" "path" $letters) }}
{{- end }}
{{- dict "volumes" $volumes | toJson }}
{{- end }}

{{/* Fails unless the values allow an emptyDir for .what. .also is what else a persistent volume needs. */}}
{{- define "tickwire.requireTemporaryLogs" -}}
{{- if not .root.Values.temporaryLogs }}
{{- fail (printf `

%s need a volume. Choose one:

  tickLog: {enabled: true}   # a persistent volume for each node%s
  temporaryLogs: true        # an emptyDir, which a killed pod loses

See "Directories" in docs/kubernetes.md, and for a running release docs/upgrades.md#from-070.
` .what .also) }}
{{- end }}
{{- end }}

{{/* One character for each feed in these settings that writes its dead letters to the node's disk. */}}
{{- define "tickwire.feedsWithLocalLetters" -}}
{{- range .feed }}
{{- if and (has (toString .kind | lower) (list "kafka" "nats" "rabbitmq")) (not .dead_letters) }}x{{ end }}
{{- end }}
{{- end }}

{{/*
The size limit for the log of .table in .settings, or nothing if the chart does not know its size. Kubernetes evicts a pod that exceeds the limit, so it has room
for the open segment, the delayed ticks of draining nodes, two files of refused rows for each sink, and the dead letters of each feed from a message broker.
*/}}
{{- define "tickwire.sizeLimit" -}}
{{- $key := printf "%s.bytes" .table }}
{{- $isTickLog := eq .table "tick_log" }}
{{- $size := include "tickwire.fromEnv" (dict "root" .root "key" $key) | default (get .settings .table | default dict).bytes }}
{{- if and $size (ne (toString $size) "?") }}
{{- $mebibytes := include "tickwire.mebibytes" (dict "key" $key "size" $size) | atoi }}
{{- $limit := add $mebibytes (max 16 (div $mebibytes 4)) (ternary $mebibytes 0 $isTickLog) (mul 64 (len (.settings.sink | default list))) }}
{{- if $isTickLog }}{{ $limit = include "tickwire.feedsWithLocalLetters" .settings | len | mul 1024 | add $limit }}{{ end }}
{{- $limit }}Mi
{{- end }}
{{- end }}

{{/* The .size of the setting .key, in any spelling of the server, rounded up to MiB. */}}
{{- define "tickwire.mebibytes" -}}
{{- $text := toString .size | lower | nospace | replace "_" "" }}
{{- $number := regexFind "^[0-9]+([.][0-9]+)?(e[+]?[0-9]+)?" $text }}
{{- $unit := regexReplaceAll "ib$" (trimPrefix $number $text) "i" }}
{{- $factors := dict "" 1 "b" 1 "byte" 1 "bytes" 1 "kb" 1e3 "mb" 1e6 "gb" 1e9 "tb" 1e12 "ki" 1024 "mi" 1048576 "gi" 1073741824 "ti" 1099511627776 }}
{{- if not (and $number (hasKey $factors $unit)) }}
{{- fail (printf "%s is %q, which is not a size. Write for example 512MiB or 2GiB." .key (toString .size)) }}
{{- end }}
{{- divf (mulf $number (get $factors $unit)) 1048576 | ceil | int64 }}
{{- end }}

{{/* Rejects files that the configuration expects in the chart's own volumes, and that are not there. */}}
{{- define "tickwire.checkFiles" -}}
{{- $present := list "/etc/tickwire/tickwire.toml" "/etc/tickwire/expected-nodes" }}
{{- range include "tickwire.secretSources" .root | fromYamlArray }}
{{- range .secret.items }}{{ $present = append $present (printf "/run/secrets/tickwire/%s" .path) }}{{ end }}
{{- end }}
{{- $mounts := include "tickwire.mounts" . | fromYamlArray }}
{{- /* Only a program with custom code knows what its settings mean. */}}
{{- $config := omit (include "tickwire.userConfig" . | fromJson) "app" | toJson }}
{{- range regexFindAll `"/(etc|run/secrets)/tickwire/[^"]+"` $config -1 }}
{{- $path := trimAll `"` . | clean }}
{{- $mount := include "tickwire.mountOf" (dict "mounts" $mounts "path" $path) | fromJson }}
{{- if and (or $mount.isFixed (not $mount)) (not (has $path $present)) }}
{{- fail (printf "config names %s, but the pods have no such file. Add a Secret to secretFiles and name /run/secrets/tickwire/files/NAME, or mount the file in another directory with extraVolumes and extraVolumeMounts." $path) }}
{{- end }}
{{- end }}
{{- end }}

{{/* The files that the configuration reads and that no volume provides. They can still be in the image, or come from an injected sidecar. */}}
{{- define "tickwire.unmountedFiles" -}}
{{- $mounts := include "tickwire.mounts" . | fromYamlArray }}
{{- $config := omit (include "tickwire.userConfig" . | fromJson) "app" }}
{{- $paths := list }}
{{- range regexFindAll `"(\w+_file|file|cert|ca|client_ca|instruments|calendar)":"[^"]+"` (toJson $config) -1 }}
{{- $paths = append $paths (regexReplaceAll `^"\w+":"|"$` . "") }}
{{- end }}
{{- range $config.feed }}
{{- $paths = concat $paths (kindIs "slice" .path | ternary .path (list .path) | compact) }}
{{- if kindIs "map" .secret_files }}{{ $paths = concat $paths (values .secret_files) }}{{ end }}
{{- end }}
{{- $unmounted := list }}
{{- range $paths }}
{{- if not (include "tickwire.mountOf" (dict "mounts" $mounts "path" (printf "/%v" . | clean)) | fromJson) }}{{ $unmounted = append $unmounted . }}{{ end }}
{{- end }}
{{- $unmounted | uniq | sortAlpha | join ", " }}
{{- end }}

{{/* Rejects a configuration whose directories, files or delays would keep the nodes from starting. */}}
{{- define "tickwire.checkDirectories" -}}
{{- if include "tickwire.hasDelay" . }}
{{- if include "tickwire.isSite" .root }}
{{- fail "An edge location receives its delayed prices from the core cluster. With edge.core, remove config.market.delay and exchange_delay." }}
{{- end }}
{{- $access := include "tickwire.priceAccess" . }}
{{- /* The environment can turn the delays off. */}}
{{- $isCertain := not (regexMatch "(?i)TICKWIRE_MARKET(__\\w*DELAY|\\b)" (toJson .root.Values.extraEnv)) }}
{{- if and $isCertain (hasPrefix "Prices are PUBLIC" $access) (not (contains "except where" $access)) }}
{{- fail "A delay in config.market protects nothing while clients without a token can read the live prices, so the nodes would refuse to start. Remove config.auth.anonymous.read, or give ticker:* a rule with `join: token` in config.channel." }}
{{- end }}
{{- end }}
{{- $_ := include "tickwire.temporaryVolumes" . }}
{{- include "tickwire.checkFiles" . }}
{{- end }}
