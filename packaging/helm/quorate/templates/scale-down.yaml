{{- /* Pods that simply vanish look like dead hosts. So their data moves away before the StatefulSets shrink. */}}
{{- $sets := splitList " " (include "quorate.sets" .) }}
{{- $leaving := list }}
{{- range $set := $sets }}
{{- $present := lookup "apps/v1" "StatefulSet" $.Release.Namespace $set | dig "spec" "replicas" 0 }}
{{- range untilStep (int (div $.Values.replicas (len $sets))) (int $present) 1 }}
{{- $leaving = append $leaving (printf "%s-%d" $set .) }}
{{- end }}
{{- end }}
{{- if $leaving }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-scale-down
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 3
  template:
    spec:
      restartPolicy: Never
      {{- include "quorate.podSecurity" . | nindent 6 }}
      initContainers:
        {{- range $index, $pod := $leaving }}
        {{- include "quorate.admin" (list $ (printf "delete-%d" $index) (list "instanceDelete" $pod)) | nindent 8 }}
        {{- end }}
      containers:
        {{- include "quorate.admin" (list . "apply" (list "modelApply" "-wait=604800")) | nindent 8 }}
      volumes:
        {{- include "quorate.certificatesVolume" . | nindent 8 }}
{{- end }}
