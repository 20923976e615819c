{{- /*
The pods never create the grid, because they could not tell lost volumes from a first start. This Job does, once for
each installation. An upgrade keeps it only while it has not succeeded, as after a wrong image name.

A rollback brings the Job of an earlier revision back. So each upgrade writes a new token to a ConfigMap, and a Job acts
only while the token is that of its own revision. The ConfigMap is a hook, because a rollback does not revert those.
*/}}
{{- $tokenName := printf "%s-last-upgrade" .Release.Name }}
{{- $token := lookup "v1" "ConfigMap" .Release.Namespace $tokenName | dig "data" "token" "" }}
{{- $isDue := .Release.IsInstall }}
{{- range lookup "batch/v1" "Job" .Release.Namespace "" | dig "items" list }}
{{- $isCurrent := eq (dig "metadata" "annotations" "token" "" .) $token }}
{{- $isOwn := eq (dig "metadata" "labels" "creates" "" .) $.Release.Name }}
{{- if and $isOwn $isCurrent (not (dig "status" "succeeded" 0 .)) }}
{{- $isDue = true }}
{{- end }}
{{- end }}
{{- if .Release.IsUpgrade }}
{{- $token = printf "%s %d" $token .Release.Revision | sha256sum | trunc 16 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $tokenName }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
data: { token: {{ quote $token }} }
{{- end }}
{{- if and .Values.bootstrap.enabled $isDue }}
{{- $last := dict "configMapKeyRef" (dict "name" $tokenName "key" "token" "optional" true) }}
{{- $variables := dict "GRID" (include "quorate.grid" .) "K" (int .Values.bootstrap.k) "OWN_TOKEN" $token }}
{{- $_ := set $variables "LAST_TOKEN" $last }}
{{- $pod := include "quorate.scriptPod" (list . (.Files.Get "files/create.sh") $variables) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  # The pod of a Job cannot be changed.
  name: {{ .Release.Name | trunc 47 | trimSuffix "-" }}-create-{{ sha256sum $pod | trunc 8 }}
  labels: { creates: {{ quote .Release.Name }} }
  annotations: { token: {{ quote $token }} }
spec:
  template:
    {{- $pod | nindent 4 }}
{{- end }}
