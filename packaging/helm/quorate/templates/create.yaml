{{- /*
The pods never create the grid, because they could not tell lost volumes from a first start. This Job does, once for
each installation. An upgrade keeps it only while it has not succeeded, as after a wrong image name.
*/}}
{{- $isDue := .Release.IsInstall }}
{{- range lookup "batch/v1" "Job" .Release.Namespace "" | dig "items" list }}
{{- if and (eq (dig "metadata" "labels" "creates" "" .) $.Release.Name) (not (dig "status" "succeeded" 0 .)) }}
{{- $isDue = true }}
{{- end }}
{{- end }}
{{- if and .Values.bootstrap.enabled $isDue }}
{{- $script := `until quorate-admin gridDisplay || quorate-admin gridCreate "$GRID" -k "$K"; do sleep 2; done` }}
{{- $variables := dict "GRID" (include "quorate.grid" .) "K" (int .Values.bootstrap.k) }}
{{- $pod := include "quorate.scriptPod" (list . $script $variables) }}
apiVersion: batch/v1
kind: Job
metadata:
  # The pod of a Job cannot be changed.
  name: {{ .Release.Name | trunc 47 | trimSuffix "-" }}-create-{{ sha256sum $pod | trunc 8 }}
  labels: { creates: {{ quote .Release.Name }} }
spec:
  template:
    {{- $pod | nindent 4 }}
{{- end }}
