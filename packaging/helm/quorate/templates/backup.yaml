{{- $backup := .Values.backup }}
{{- with $backup.location }}
{{- $keyFile := empty $backup.keySecret | ternary "" "/backup-key/key" }}
{{- $command := concat (list "gridBackup" "-to" .) (empty $keyFile | ternary list (list "-keyFile" $keyFile)) }}
{{- if or $backup.every $backup.continuousHours }}
{{- $variables := dict "LOCATION" . "KEEP" (int $backup.keep) "KEY_FILE" $keyFile }}
{{- $_ := set $variables "EVERY" ($backup.every | default "") }}
{{- $_ := set $variables "START" ($backup.start | default "02:00") }}
{{- $_ := set $variables "CONTINUOUS_HOURS" (int $backup.continuousHours) }}
{{- $pod := include "quorate.scriptPod" (list $ ($.Files.Get "files/backup.sh") $variables) }}
apiVersion: batch/v1
kind: Job
metadata:
  # The pod of a Job cannot be changed.
  name: {{ $.Release.Name | trunc 47 | trimSuffix "-" }}-backup-{{ sha256sum $pod | trunc 8 }}
spec:
  template:
    {{- $pod | nindent 4 }}
---
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $.Release.Name }}-backup
spec:
  schedule: {{ $backup.schedule | default (empty $backup.every | ternary "0 2 * * *" "0 14 * * *") | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        spec:
          restartPolicy: Never
          {{- include "quorate.podFields" $ | nindent 10 }}
          {{- if not $backup.every }}
          {{- $take := concat $command (list "-keep" (toString (int $backup.keep))) }}
          initContainers:
            {{- include "quorate.admin" (list $ "backup" $take) | nindent 12 }}
          {{- end }}
          containers:
            {{- include "quorate.admin" (list $ "verify" (append $command "-verify")) | nindent 12 }}
          volumes:
            {{- include "quorate.certificatesVolume" $ | nindent 12 }}
{{- end }}
