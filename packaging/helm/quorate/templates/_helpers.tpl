{{- define "quorate.image" -}}
{{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion | toString) | quote }}
{{- end }}

{{- define "quorate.grid" -}}
{{ .Release.Name | replace "." "-" }}
{{- end }}

{{/* Several StatefulSets would roll at the same time, and take a majority down. */}}
{{- define "quorate.updateStrategy" -}}
{{ if .Values.zones }}OnDelete{{ else }}{{ .Values.updateStrategy | default "RollingUpdate" }}{{ end }}
{{- end }}

{{/* The domain of the pods' names. */}}
{{- define "quorate.domain" -}}
{{ .Release.Name }}-peers{{ with .Values.clusterDomain }}.{{ $.Release.Namespace }}.svc.{{ . }}{{ end }}
{{- end }}

{{/* The names of the StatefulSets, separated by spaces. */}}
{{- define "quorate.sets" -}}
{{- range $index, $_ := .Values.zones }}{{ if $index }} {{ end }}{{ $.Release.Name }}-g{{ add1 $index }}
{{- else }}{{ .Release.Name }}{{ end }}
{{- end }}

{{/* The first pods of the StatefulSets in turn. The list does not depend on replicas, so scaling restarts no pod. */}}
{{- define "quorate.managers" -}}
{{- $sets := splitList " " (include "quorate.sets" .) }}
{{- range $number := until (int .Values.managers) }}
{{- if $number }},{{ end }}
{{- index $sets (mod $number (len $sets)) }}-{{ div $number (len $sets) }}.{{ include "quorate.domain" $ }}:7510
{{- end }}
{{- end }}

{{/* The fields that all pods of the release share. */}}
{{- define "quorate.podFields" -}}
automountServiceAccountToken: false
securityContext:
  runAsNonRoot: true
  fsGroup: 7500
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- range $field, $value := pick .Values "imagePullSecrets" "tolerations" "priorityClassName" }}
{{- with $value }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{- define "quorate.containerSecurity" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{- define "quorate.certificatesVolume" -}}
- name: certificates
  # 0440: a key that everybody may read is refused.
  secret:
    secretName: {{ .Values.certificates.secret | default (printf "%s-certificates" .Release.Name) | quote }}
    defaultMode: 288
{{- end }}

{{/* A container that runs quorate-admin. Takes a list of the root context, its name and its arguments. */}}
{{- define "quorate.admin" -}}
{{- $root := index . 0 -}}
- name: {{ index . 1 }}
  image: {{ include "quorate.image" $root }}
  imagePullPolicy: {{ $root.Values.image.pullPolicy }}
  command: [quorate-admin, --certificates=/certificates, "--at={{ include "quorate.managers" $root }}"]
  args: {{ index . 2 | toJson }}
  {{- include "quorate.containerSecurity" $root | nindent 2 }}
  volumeMounts:
    - { name: certificates, mountPath: /certificates, readOnly: true }
{{- end }}

{{/* The pod template of a Job that uses quorate-admin. Takes a list of the root context, a script and its variables. */}}
{{- define "quorate.scriptPod" -}}
{{- $root := index . 0 -}}
spec:
  restartPolicy: Never
  {{- include "quorate.podFields" $root | nindent 2 }}
  containers:
    - name: admin
      image: {{ include "quorate.image" $root }}
      imagePullPolicy: {{ $root.Values.image.pullPolicy }}
      command: [/bin/sh, -c, {{ index . 1 | quote }}]
      env:
        - { name: QUORATE_AT, value: {{ include "quorate.managers" $root | quote }} }
        - { name: QUORATE_CERTIFICATES, value: /certificates }
        {{- range $name, $value := index . 2 }}
        {{- if kindIs "map" $value }}
        - { name: {{ $name }}, valueFrom: {{ toJson $value }} }
        {{- else }}
        - { name: {{ $name }}, value: {{ quote $value }} }
        {{- end }}
        {{- end }}
      {{- include "quorate.containerSecurity" $root | nindent 6 }}
      volumeMounts:
        - { name: certificates, mountPath: /certificates, readOnly: true }
  volumes:
    {{- include "quorate.certificatesVolume" $root | nindent 4 }}
{{- end }}
