{{- /* Pods that simply vanish look like dead hosts. So their data moves away before the StatefulSets shrink. */}}
{{- $sets := splitList " " (include "quorate.sets" .) }}
{{- $pods := div .Values.replicas (len $sets) }}
{{- /* Helm stores the hook with this revision, and runs it before a rollback to this revision. */}}
{{- $hooks := dict "rollback" "pre-rollback" }}
{{- range $set := $sets }}
{{- if gt (lookup "apps/v1" "StatefulSet" $.Release.Namespace $set | dig "spec" "replicas" 0 | int64) $pods }}
{{- $_ := set $hooks "scale-down" "pre-upgrade" }}
{{- end }}
{{- end }}
{{- range $name, $hook := $hooks }}
{{- /* The restarts of an upgrade are checked in guards.yaml. */}}
{{- $restarts := and (eq $name "rollback") (eq (include "quorate.updateStrategy" $) "RollingUpdate") }}
{{- $domain := include "quorate.domain" $ }}
{{- $variables := dict "SETS" (join " " $sets) "PODS" $pods "DOMAIN" $domain "RESTARTS" $restarts }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $.Release.Name }}-{{ $name }}
  annotations:
    helm.sh/hook: {{ $hook }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: {{ eq $name "rollback" | ternary 1 3 }}
  template:
    {{- include "quorate.scriptPod" (list $ ($.Files.Get "files/before-change.sh") $variables) | nindent 4 }}
{{- end }}
