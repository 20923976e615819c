{{- with .Values.backup.location }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $.Release.Name }}-backup
spec:
  schedule: {{ quote $.Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        spec:
          restartPolicy: Never
          {{- include "quorate.podSecurity" $ | nindent 10 }}
          {{- $backup := list "gridBackup" "-to" . "-keep" (toString (int $.Values.backup.keep)) }}
          initContainers:
            {{- include "quorate.admin" (list $ "backup" $backup) | nindent 12 }}
          containers:
            {{- include "quorate.admin" (list $ "verify" (list "gridBackup" "-to" . "-verify")) | nindent 12 }}
          volumes:
            {{- include "quorate.certificatesVolume" $ | nindent 12 }}
{{- end }}
