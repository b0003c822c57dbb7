{{/* Rejects values that cannot work, before anything is installed. Each message says what to change. */}}
{{- define "tickwire.checks" -}}
{{- $values := .Values }}
{{- $name := include "tickwire.fullname" . }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]*[a-z0-9])?$" $name) }}
{{- fail (printf "%q is not a valid name for a Service. Set fullnameOverride to a name of lower-case letters, digits and dashes that starts with a letter." $name) }}
{{- end }}
{{- if and (kindIs "invalid" $values.replicas) (not $values.autoscaling.enabled) }}
{{- fail "replicas is null. Set the number of nodes, or set autoscaling.enabled=true." }}
{{- end }}
{{- include "tickwire.checkUpgrade" (dict "root" . "config" dict) }}
{{- if gt (int $values.canary.replicas) 0 }}
{{- include "tickwire.checkUpgrade" (dict "root" . "config" $values.canary.config) }}
{{- end }}
{{- $isSite := include "tickwire.isSite" . }}
{{- include (ternary "tickwire.checkCore" "tickwire.checkSite" (empty $isSite)) . }}
{{- include "tickwire.checkSiteKeys" . }}
{{- if and (include "tickwire.isCluster" .) (not $values.cluster.existingSecret) }}
{{- fail (printf `

The nodes of a cluster need a shared secret. Create one and set cluster.existingSecret:

  kubectl --namespace %s create secret generic %s-cluster --from-literal=secret=$(openssl rand -hex 32)
  helm … --set cluster.existingSecret=%s-cluster

Or run a single node, which needs no secret: --set replicas=1 --set cluster.enabled=false
` .Release.Namespace $name $name) }}
{{- end }}
{{- if and (not $isSite) (not $values.cluster.enabled) (or $values.autoscaling.enabled (gt (int $values.replicas) 1) (gt (int $values.canary.replicas) 0)) }}
{{- fail "cluster.enabled=false allows only one node: several nodes would not share their quotes, and clients would see different prices. Set cluster.enabled=true, or set replicas=1 and turn off autoscaling and canary." }}
{{- end }}
{{- with $values.cluster.tls }}
{{- if and .enabled (not .existingSecret) (not .issuerRef) }}
{{- fail "cluster.tls.enabled needs a certificate. Set cluster.tls.existingSecret, or set cluster.tls.issuerRef to let cert-manager create one." }}
{{- end }}
{{- if and (not .enabled) (or .existingSecret .issuerRef) }}
{{- fail "cluster.tls has a certificate but is off. Set cluster.tls.enabled=true, or remove existingSecret and issuerRef." }}
{{- end }}
{{- end }}
{{- if not $isSite }}{{ include "tickwire.checkStoreChoice" . }}{{ end }}
{{- $store := include "tickwire.storeKind" . }}
{{- with $values.store }}
{{- if and (has $store (list "postgres" "redis")) (not .existingSecret) }}
{{- $example := ternary "postgres://USER:PASSWORD@HOST/DATABASE" "redis://:PASSWORD@HOST:6379" (eq $store "postgres") }}
{{- fail (printf `

store.kind=%s needs a Secret with the address of the database. Create one and set store.existingSecret:

  kubectl --namespace %s create secret generic %s-store --from-literal=%s='%s'
  helm … --set store.existingSecret=%s-store
` $store $.Release.Namespace $name .secretKey $example $name) }}
{{- end }}
{{- if and (has $store (list "none" "embedded")) .existingSecret }}
{{- fail (printf "store.existingSecret is not used with store.kind=%s. Set store.kind to postgres or redis, or remove store.existingSecret." $store) }}
{{- end }}
{{- end }}
{{- if eq "StatefulSet" (include "tickwire.workloadKind" .) }}
{{- /* Kubernetes adds a hash of 11 characters to the name of a StatefulSet, and uses the result as a label. */}}
{{- $longest := ternary (printf "%s-canary" $name) $name (gt (int $values.canary.replicas) 0) }}
{{- if gt (len $longest) 52 }}
{{- fail (printf "%q is too long for the name of a StatefulSet, which store.kind=embedded, tickLog.enabled and edge.volume.enabled create. Set fullnameOverride to a name of at most 45 characters." $longest) }}
{{- end }}
{{- end }}
{{- if gt (int $values.drain.spreadSeconds) (int $values.drain.deadlineSeconds) }}
{{- fail (printf "drain.deadlineSeconds (%v) must be at least drain.spreadSeconds (%v), because a node must not exit before it has closed its sockets." $values.drain.deadlineSeconds $values.drain.spreadSeconds) }}
{{- end }}
{{- with $values.autoscaling }}
{{- if and .enabled (gt (int .minReplicas) (int .maxReplicas)) }}
{{- fail (printf "autoscaling.minReplicas (%v) is greater than autoscaling.maxReplicas (%v)." .minReplicas .maxReplicas) }}
{{- end }}
{{- if and .enabled (not (or .connections (int (include "tickwire.lagMillis" $)) .metrics)) }}
{{- fail "autoscaling.enabled needs a metric. Set autoscaling.connections, autoscaling.lagMillis or autoscaling.metrics." }}
{{- end }}
{{- end }}
{{- $ports := dict }}
{{- range $key := list "port" "grpcPort" "mqttPort" "mqttsPort" }}
{{- with get $values.service $key }}
{{- $port := int . | toString }}
{{- with get $ports $port }}
{{- fail (printf "service.%s and service.%s are both %s. Set different ports." . $key $port) }}
{{- end }}
{{- $_ := set $ports $port $key }}
{{- end }}
{{- end }}
{{- $hasCertificate := include "tickwire.hasCertificate" . }}
{{- $podPorts := list 1883 4000 4001 4040 4100 8883 }}
{{- if and $values.service.coapPort (eq (int $values.service.coapPort) (int $values.service.coapsPort)) }}
{{- fail (printf "service.coapPort and service.coapsPort are both %v. Set different ports." $values.service.coapPort) }}
{{- end }}
{{- range include "tickwire.coapPorts" . | fromYamlArray }}
{{- $podPorts = append $podPorts (int .podPort) }}
{{- if .hasTcp }}
{{- $key := printf "%sPort" .name }}
{{- $port := int .port | toString }}
{{- with get $ports $port }}
{{- fail (printf "service.%s and service.%s are both %s. Set different ports." . $key $port) }}
{{- end }}
{{- $_ := set $ports $port $key }}
{{- end }}
{{- end }}
{{- if include "tickwire.hasProxyProtocol" ($values.udpService | default dict) }}
{{- fail "udpService.annotations switch on the PROXY protocol, but nodes read its header only over TCP. Remove that annotation." }}
{{- end }}
{{- $listeners := list }}
{{- range $index, $own := ($values.app).ports }}
{{- $key := printf "app.ports[%d]" $index }}
{{- if has (int .port) $podPorts }}
{{- fail (printf "%s.port is %v, which the node or another entry uses. Set a different port." $key .port) }}
{{- end }}
{{- $podPorts = append $podPorts (int .port) }}
{{- $port := .servicePort | default .port | int | toString }}
{{- if hasKey $ports $port }}
{{- fail (printf "%s needs port %s of the Service, which is already in use. Set a different servicePort." $key $port) }}
{{- end }}
{{- $_ := set $ports $port $key }}
{{- $listener := list .name (not .tls) }}
{{- if has $listener $listeners }}
{{- fail (printf "%s repeats the name %q. A name can have one port with TLS and one without." $key .name) }}
{{- end }}
{{- $listeners = append $listeners $listener }}
{{- if and .tls (not $hasCertificate) }}
{{- fail (printf "%s.tls needs a certificate. Set tls.existingSecret." $key) }}
{{- end }}
{{- end }}
{{- if and $values.service.mqttsPort (not $hasCertificate) }}
{{- fail "service.mqttsPort needs a certificate. Set tls.existingSecret, or use service.mqttPort, which has no TLS." }}
{{- end }}
{{- if and $values.podMonitor.enabled $values.serviceMonitor.enabled }}
{{- fail "podMonitor and serviceMonitor are both on. Prometheus would scrape every node twice, and all metrics would count twice. Turn one of them off." }}
{{- end }}
{{- if and $values.httpRoute.enabled (not $values.httpRoute.parentRefs) }}
{{- fail "httpRoute.enabled needs httpRoute.parentRefs, the Gateways to attach the route to, for example [{name: public, namespace: gateways}]." }}
{{- end }}
{{- if and ($values.grpcRoute).enabled (not ($values.grpcRoute).parentRefs) }}
{{- fail "grpcRoute.enabled needs grpcRoute.parentRefs, the Gateways to attach the route to, for example [{name: public, namespace: gateways}]." }}
{{- end }}
{{- include "tickwire.checkStrategy" . }}
{{- range $name := list "startupProbe" "livenessProbe" }}
{{- if gt (int (get $values $name | default dict).successThreshold) 1 }}
{{- fail (printf "%s.successThreshold must be 1. Kubernetes allows other values only for readinessProbe." $name) }}
{{- end }}
{{- end }}
{{- if and $values.ingress.enabled (not $values.ingress.hosts) }}
{{- fail "ingress.enabled needs ingress.hosts, for example [quotes.example.com]." }}
{{- end }}
{{- $files := list }}
{{- range $values.secretFiles }}
{{- if has .name $files }}
{{- fail (printf "secretFiles repeats the name %q. Each file needs its own name." .name) }}
{{- end }}
{{- $files = append $files .name }}
{{- end }}
{{- range $config := list ($values.config | default dict) ($values.canary.config | default dict) }}
{{- /* Delayed data brings a temporary log, but the ticks that a sink or a feed relies on must outlive their pod. */}}
{{- $needsLog := and $config.tick_log (not (include "tickwire.hasDelay" (dict "root" $ "config" $config))) }}
{{- range $config.sink }}
{{- if not (has (.what | default "quotes" | lower) (list "bars" "latest" "sessions")) }}{{ $needsLog = true }}{{ end }}
{{- end }}
{{- $whenFull := ($config.tick_log).when_full | default (($values.config).tick_log).when_full | default "drop" }}
{{- /* The environment can set it too. */}}
{{- $mayWait := or (eq (lower $whenFull) "wait") (contains "WHEN_FULL" (toJson $values)) }}
{{- range $config.feed }}
{{- if and (eq (.ack | default "") "logged") (not $mayWait) }}
{{- fail "A feed with ack=logged needs a log that drops nothing. Set config.tick_log.when_full=wait." }}
{{- end }}
{{- if and (eq (.ack | default "") "logged") (not (include "tickwire.fromEnv" (dict "root" $ "key" "tick_log.path"))) }}{{ $needsLog = true }}{{ end }}
{{- end }}
{{- if and $needsLog (not ($values.tickLog).enabled) }}
{{- fail "config.tick_log, sinks of quotes or trades, and feeds with ack=logged need a volume for the tick log. Set tickLog.enabled=true." }}
{{- end }}
{{- range $key, $advice := fromYaml (include "tickwire.elsewhere" $) }}
{{- $parts := splitList "." $key }}
{{- $table := $config }}
{{- range initial $parts }}{{ $table = get $table . | default dict }}{{ end }}
{{- if hasKey $table (last $parts) }}
{{- fail (printf "config.%s: %s" $key $advice) }}
{{- end }}
{{- end }}
{{- end }}
{{- include "tickwire.checkDirectories" (dict "root" . "config" dict) }}
{{- if gt (int $values.canary.replicas) 0 }}
{{- include "tickwire.checkDirectories" (dict "root" . "config" $values.canary.config) }}
{{- end }}
{{- end }}

{{/*
No store can be the default: a database needs an address, and volumes would make an upgrade replace a Deployment, with all its nodes at once.
*/}}
{{- define "tickwire.checkStoreChoice" -}}
{{- $kind := (.Values.store).kind | default "" }}
{{- if include "tickwire.fromEnv" (dict "root" . "key" "store.kind") }}
{{- else if not $kind }}
{{- fail `

Choose where the nodes keep prices and history, and set store.kind:

  store: {kind: postgres, existingSecret: tickwire-store}   # one database for all nodes, best for production
  store: {kind: embedded, volume: {size: 20Gi}}             # a volume for each node, and no other service
  store: {kind: none}                                       # nowhere: a restart of all nodes loses everything

A release of 0.7.0 without store.kind has none. To give it volumes without an outage, follow "Adding volumes" in docs/kubernetes.md.
See docs/upgrades.md#from-070.
` }}
{{- else if and (eq $kind "none") (not (hasKey .Values "temporaryLogs")) }}
{{- /* `--reuse-values` replaces the defaults of this chart with those of 0.7.0, where `none` was no choice. */}}
{{- fail "store.kind is none, which --reuse-values may have taken from the defaults of 0.7.0. Upgrade with --reset-then-reuse-values or with your file of values, and choose a store. See docs/upgrades.md#from-070." }}
{{- end }}
{{- end }}

{{/* Deployments and StatefulSets have different strategies. */}}
{{- define "tickwire.checkStrategy" -}}
{{- $strategy := .Values.updateStrategy | default dict }}
{{- $type := $strategy.type | default "RollingUpdate" }}
{{- $rolling := $strategy.rollingUpdate | default dict }}
{{- if and $rolling (ne $type "RollingUpdate") }}
{{- fail (printf "updateStrategy.rollingUpdate is not used with updateStrategy.type=%s. Remove one of the two." $type) }}
{{- end }}
{{- if eq "StatefulSet" (include "tickwire.workloadKind" .) }}
{{- if or (eq $type "Recreate") (hasKey $rolling "maxSurge") }}
{{- fail "With store.kind=embedded, tickLog.enabled or edge.volume.enabled, the nodes are a StatefulSet, whose updateStrategy has neither Recreate nor maxSurge. Use OnDelete or rollingUpdate.partition." }}
{{- end }}
{{- else if or (eq $type "OnDelete") (hasKey $rolling "partition") }}
{{- fail "The nodes are a Deployment, whose updateStrategy has neither OnDelete nor partition. Use Recreate, rollingUpdate.maxSurge or rollingUpdate.maxUnavailable." }}
{{- else if and (has (toString $rolling.maxSurge) (list "0" "0%")) (has (toString ($rolling.maxUnavailable | default 0)) (list "0" "0%")) }}
{{- fail "updateStrategy.rollingUpdate.maxSurge is 0, so an old node must stop before a new one starts. Set updateStrategy.rollingUpdate.maxUnavailable to 1." }}
{{- end }}
{{- end }}

{{/* Configuration keys that the chart sets from other values, with the value to use instead. */}}
{{- define "tickwire.elsewhere" -}}
listen.http: the ports of a pod are fixed; set service.port, and bindAddress for IPv6
listen.grpc: the ports of a pod are fixed; set service.grpcPort, and bindAddress for IPv6
listen.mqtt: the ports of a pod are fixed; set service.mqttPort, and bindAddress for IPv6
listen.mqtts: the ports of a pod are fixed; set service.mqttsPort, and bindAddress for IPv6
listen.coap: the ports of a pod are fixed; set service.coapPort, and bindAddress for IPv6
listen.coaps: the ports of a pod are fixed; set service.coapsPort, and bindAddress for IPv6
listen.app: set app.ports, which also opens the ports of the Service
listen.app_tls: set app.ports, which also opens the ports of the Service
listen.admin: the ports of a pod are fixed
listen.mesh: the ports of a pod are fixed
node.id: the chart sets it to the name of the pod
cluster.advertise: the chart sets it to the address of the pod
cluster.discovery: set the chart values cluster.enabled and cluster.discovery
cluster.secret: secrets do not belong in a ConfigMap; set cluster.existingSecret
cluster.secret_previous: secrets do not belong in a ConfigMap; set cluster.previousSecretKey
edge.core: set the chart value edge.core
edge.key_file: set edge.existingSecret
edge.path: the chart sets it to the volume of the node; set edge.volume.enabled
auth.jwt.hs256_secret: secrets do not belong in a ConfigMap; set auth.tokens.existingSecret
auth.key: secrets do not belong in a ConfigMap; set auth.keys
store.kind: set the chart value store.kind
store.path: the chart sets it to the volume of the node
store.url: secrets do not belong in a ConfigMap; set store.existingSecret
store.url_file: set store.existingSecret
tick_log.path: the chart sets it to a volume of the node; remove it, and set tickLog.enabled if the log must outlive its pod
drain.delay: set drain.preStopSeconds
drain.spread: set drain.spreadSeconds
drain.deadline: set drain.deadlineSeconds, from which the chart also computes the grace period of the pods
{{- end }}
