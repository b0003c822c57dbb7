{{/* Not empty if the release is a site, whose nodes are edge nodes. Values of version 0.3.0 have no `edge`. */}}
{{- define "tickwire.isSite" -}}
{{- if (.Values.edge).core }}true{{ end }}
{{- end }}

{{/* Not empty if the nodes link to each other. The nodes of a site never do. */}}
{{- define "tickwire.isCluster" -}}
{{- if and .Values.cluster.enabled (not (include "tickwire.isSite" .)) }}true{{ end }}
{{- end }}

{{/* The ports in the URLs of the core, for a NetworkPolicy. */}}
{{- define "tickwire.corePorts" -}}
{{- $ports := list }}
{{- range .Values.edge.core }}
{{- $port := trimSuffix "/" . | regexFind ":[0-9]+$" | trimPrefix ":" | default (ternary "443" "80" (hasPrefix "https:" .)) }}
{{- $ports = append $ports $port }}
{{- end }}
{{- range uniq $ports }}
- {port: {{ atoi . }}, protocol: TCP}
{{- end }}
{{- end }}

{{/* Rejects values that a site cannot have. */}}
{{- define "tickwire.checkSite" -}}
{{- $values := .Values }}
{{- $name := include "tickwire.fullname" . }}
{{- if not $values.edge.existingSecret }}
{{- fail (printf `

A site needs the secret of its key in the core. Create a Secret and set edge.existingSecret:

  kubectl --namespace %s create secret generic %s-site --from-literal=%s=SECRET
  helm … --set edge.existingSecret=%s-site
` .Release.Namespace $name $values.edge.secretKey $name) }}
{{- end }}
{{- if or $values.cluster.existingSecret $values.cluster.tls.enabled }}
{{- fail "An edge location is not a member of the cluster, and must not have its secret or its certificate. With edge.core, remove cluster.existingSecret and cluster.tls." }}
{{- end }}
{{- if $values.auth.tokens.existingSecret }}
{{- fail "With auth.tokens.existingSecret, an edge location could sign tokens for all users. With edge.core, set public keys in config.auth.jwt instead." }}
{{- end }}
{{- if or ($values.tickLog).enabled ($values.config).feed ($values.config).sink }}
{{- fail "An edge location receives its quotes from the core cluster. With edge.core, remove tickLog, config.feed and config.sink." }}
{{- end }}
{{- $hasSeveral := or $values.autoscaling.enabled (gt (int $values.replicas) 1) (gt (int $values.canary.replicas) 0) }}
{{- if and $hasSeveral (or $values.edge.volume.enabled (ne "none" (include "tickwire.storeKind" .))) }}
{{- fail "An edge location with edge.volume or a store has only one node: several nodes would not share their devices, messages and queue. Set replicas=1, and turn off autoscaling and canary." }}
{{- end }}
{{- if and (($values.config).edge).send (not $values.edge.volume.enabled) }}
{{- fail "config.edge.send needs a volume for the queue of its messages. Set edge.volume.enabled=true and replicas=1." }}
{{- end }}
{{- if ($values.serviceMonitor).enabled }}
{{- fail "serviceMonitor needs the headless Service, which an edge location does not have. With edge.core, use podMonitor." }}
{{- end }}
{{- end }}

{{/* Rejects values that only a site can have. */}}
{{- define "tickwire.checkCore" -}}
{{- $edge := .Values.edge | default dict }}
{{- if or $edge.existingSecret ($edge.ca).existingSecret ($edge.volume).enabled (.Values.config).edge }}
{{- fail "edge and config.edge apply only to an edge location. Set edge.core to the gRPC port of the core cluster, for example [https://quotes-grpc.example.com], or remove them." }}
{{- end }}
{{- end }}

{{/* Rejects API keys that mix the rights of a site with others. */}}
{{- define "tickwire.checkSiteKeys" -}}
{{- range .Values.auth.keys }}
{{- $isOfSite := has "edge" (.scopes | default list) }}
{{- if and $isOfSite (gt (len (.scopes | default list)) 1) }}
{{- fail (printf "The key %q in auth.keys has the scope edge and another scope. Give the edge location its own key." .name) }}
{{- end }}
{{- if and (not $isOfSite) (or .publish .devices) }}
{{- fail (printf "The key %q in auth.keys has publish or devices, which apply only to the key of an edge location. Set scopes: [edge], or remove them." .name) }}
{{- end }}
{{- if and .allow .scopes (not $isOfSite) }}
{{- fail (printf "The key %q in auth.keys has allow, which applies only to a key without scopes, and to that of an edge location. Remove allow or scopes." .name) }}
{{- end }}
{{- end }}
{{- end }}
