{{/* The pod template of a StatefulSet. Takes a list of the root context and the index of the StatefulSet. */}}
{{- define "quorate.pod" -}}
{{- $root := index . 0 }}
{{- $index := index . 1 }}
{{- $name := $root.Release.Name }}
{{- $bootstrap := $root.Values.bootstrap -}}
metadata:
  labels: {{ include "quorate.labels" . }}
  {{- with $root.Values.podAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- with $root.Values.serviceAccountName }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  terminationGracePeriodSeconds: 90
  {{- include "quorate.podFields" $root | nindent 2 }}
  {{- with $root.Values.zones }}
  nodeSelector: { topology.kubernetes.io/zone: {{ index . $index | quote }} }
  {{- end }}
  affinity:
    # Each pod counts as a host.
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: { app: {{ $name }} }
  containers:
    - name: quorate
      image: {{ include "quorate.image" $root }}
      imagePullPolicy: {{ $root.Values.image.pullPolicy }}
      env:
        - name: POD
          valueFrom:
            fieldRef: { fieldPath: metadata.name }
        {{- if $bootstrap.enabled }}
        # A pod whose volume is lost must not create a grid. A Job does that, once.
        - { name: QUORATE_AWAIT_GRID_CREATE, value: "1" }
        {{- end }}
      {{- with $root.Values.envFrom }}
      envFrom: {{ toJson . }}
      {{- end }}
      args:
        - start
        - --host=$(POD)
        - --data=/var/lib/quorate/instance1
        - --certificates=/certificates
        - --sql-listen=0.0.0.0:7500
        - --sql-address=$(POD).{{ include "quorate.domain" $root }}:7500
        - --peer-listen=0.0.0.0:7510
        - --peer-address=$(POD).{{ include "quorate.domain" $root }}:7510
        - --http-listen=0.0.0.0:7520
        - --management-peers={{ include "quorate.managers" $root }}
        - --memory-limit={{ $root.Values.memoryLimit }}
        {{- if $root.Values.zones }}
        - --data-space-group={{ add1 $index }}
        {{- end }}
        {{- if $root.Values.rebuildIfEmpty }}
        - --rebuild-if-empty=true
        {{- end }}
        {{- if $bootstrap.enabled }}
        - --grid={{ include "quorate.grid" $root }}
        - --bootstrap-k={{ int $bootstrap.k }}
        - --bootstrap-password-file=/superuser/password
        - {{ printf "--bootstrap-superuser=%s" $bootstrap.superuser | quote }}
        - {{ printf "--bootstrap-isolation=%s" $bootstrap.isolation | quote }}
        {{- with $bootstrap.database }}
        - {{ printf "--bootstrap-database=%s" . | quote }}
        {{- end }}
        {{- end }}
        {{- range $root.Values.extraArgs }}
        - {{ quote . }}
        {{- end }}
      ports:
        - { name: sql, containerPort: 7500 }
        - { name: peers, containerPort: 7510 }
        - { name: http, containerPort: 7520 }
      # A new pod counts for rollouts and the disruption budget only once it has all its data, which can take long.
      startupProbe:
        httpGet: { path: /ready, port: http }
        periodSeconds: 2
        failureThreshold: 302400
      # After that, one replica set without a leader must not take every pod out of the Service.
      readinessProbe:
        httpGet: { path: /serving, port: http }
        periodSeconds: 2
      livenessProbe:
        httpGet: { path: /live, port: http }
        timeoutSeconds: 5
        failureThreshold: 6
      resources: {{ toJson $root.Values.resources }}
      {{- include "quorate.containerSecurity" $root | nindent 6 }}
      volumeMounts:
        - { name: data, mountPath: /var/lib/quorate }
        - { name: certificates, mountPath: /certificates, readOnly: true }
        {{- if $bootstrap.enabled }}
        - { name: superuser, mountPath: /superuser, readOnly: true }
        {{- end }}
        {{- if $root.Values.backup.keySecret }}
        - { name: backup-key, mountPath: /backup-key, readOnly: true }
        {{- end }}
        {{- range $root.Values.extraVolumeMounts }}
        - {{ toJson . }}
        {{- end }}
  volumes:
    {{- range $root.Values.extraVolumes }}
    - {{ toJson . }}
    {{- end }}
    {{- include "quorate.certificatesVolume" $root | nindent 4 }}
    {{- with $root.Values.backup.keySecret }}
    - name: backup-key
      secret: { secretName: {{ quote . }}, defaultMode: 288 }
    {{- end }}
    {{- if $bootstrap.enabled }}
    - name: superuser
      secret:
        secretName: {{ $bootstrap.passwordSecret | default (printf "%s-superuser" $name) | quote }}
        defaultMode: 288
    {{- end }}
{{- end }}

{{/* The labels of that template, with the same arguments. */}}
{{- define "quorate.labels" -}}
{{- $root := index . 0 }}
{{- $labels := dict "app" $root.Release.Name }}
{{- if $root.Values.zones }}
{{- $_ := set $labels "group" (index (splitList " " (include "quorate.sets" $root)) (index . 1)) }}
{{- end }}
{{- toJson $labels }}
{{- end }}
