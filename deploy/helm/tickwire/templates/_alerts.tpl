{{/* The rule file .rules, in which each alert links to its section of the runbook at .runbookUrl. The anchors are those that GitHub makes of headings. */}}
{{- define "tickwire.linkedRules" -}}
{{- $file := fromYaml .rules }}
{{- range $file.groups }}
{{- range .rules }}
{{- with .annotations }}
{{- $anchor := regexReplaceAll "[^a-z0-9 _-]" (lower .runbook) "" | replace " " "-" }}
{{- $_ := set . "runbook_url" (printf "%s#%s" $.runbookUrl $anchor) }}
{{- end }}
{{- end }}
{{- end }}
{{- toYaml $file }}
{{- end }}
