{{- $name := .Release.Name }}
{{- $sets := splitList " " (include "quorate.sets" .) }}
{{- $bootstrap := .Values.bootstrap }}
{{- if eq (empty .Values.certificates.secret) (empty .Values.certificates.issuer) }}
{{- fail "set either certificates.secret or certificates.issuer" }}
{{- end }}
{{- if or (lt (int .Values.replicas) (int .Values.managers)) (lt (int .Values.replicas) (int $bootstrap.k)) }}
{{- fail "replicas must be at least managers, and at least bootstrap.k" }}
{{- end }}
{{- if and .Values.zones (or (ne (len $sets) (int $bootstrap.k)) (mod .Values.replicas (len $sets))) }}
{{- fail "zones must name bootstrap.k zones, and replicas must be a multiple of that" }}
{{- end -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
spec:
  clusterIP: None
  # Instances have to find each other before any is ready.
  publishNotReadyAddresses: true
  selector: { app: {{ $name }} }
  ports:
    - { name: peers, port: 7510 }
    - { name: http, port: 7520 }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
spec:
  selector: { app: {{ $name }} }
  ports:
    - { name: sql, port: 7500 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: {{ $name }} }
{{- range $index, $set := $sets }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $set }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ div $.Values.replicas (len $sets) }}
  # One alone never becomes ready.
  podManagementPolicy: Parallel
  {{- $labels := dict "app" $name }}
  {{- if $.Values.zones }}
  {{- $_ := set $labels "group" $set }}
  # Several StatefulSets would roll at the same time, and take a majority down.
  updateStrategy: { type: OnDelete }
  {{- end }}
  selector:
    matchLabels: {{ toJson $labels }}
  template:
    metadata:
      labels: {{ toJson $labels }}
    spec:
      terminationGracePeriodSeconds: 90
      {{- include "quorate.podSecurity" $ | nindent 6 }}
      {{- with $.Values.zones }}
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
          image: {{ include "quorate.image" $ }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          env:
            - name: POD
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
          {{- with $.Values.envFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
          args:
            - start
            - --host=$(POD)
            - --data=/var/lib/quorate/instance1
            - --certificates=/certificates
            - --sql-listen=0.0.0.0:7500
            - --sql-address=$(POD).{{ include "quorate.domain" $ }}:7500
            - --peer-listen=0.0.0.0:7510
            - --peer-address=$(POD).{{ include "quorate.domain" $ }}:7510
            - --http-listen=0.0.0.0:7520
            - --management-peers={{ include "quorate.managers" $ }}
            - --memory-limit={{ $.Values.memoryLimit }}
            {{- if $.Values.zones }}
            - --data-space-group={{ add1 $index }}
            {{- end }}
            {{- if $.Values.rebuildIfEmpty }}
            - --rebuild-if-empty=true
            {{- end }}
            {{- if $bootstrap.enabled }}
            - --grid={{ $name | replace "." "-" }}
            - --bootstrap-k={{ int $bootstrap.k }}
            - --bootstrap-password-file=/superuser/password
            - {{ printf "--bootstrap-superuser=%s" $bootstrap.superuser | quote }}
            - {{ printf "--bootstrap-isolation=%s" $bootstrap.isolation | quote }}
            {{- with $bootstrap.database }}
            - {{ printf "--bootstrap-database=%s" . | quote }}
            {{- end }}
            {{- end }}
            {{- range $.Values.extraArgs }}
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
          resources: {{ toJson $.Values.resources }}
          {{- include "quorate.containerSecurity" $ | nindent 10 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            - { name: certificates, mountPath: /certificates, readOnly: true }
            {{- if $bootstrap.enabled }}
            - { name: superuser, mountPath: /superuser, readOnly: true }
            {{- end }}
      volumes:
        {{- include "quorate.certificatesVolume" $ | nindent 8 }}
        {{- if $bootstrap.enabled }}
        - name: superuser
          secret:
            secretName: {{ $bootstrap.passwordSecret | default (printf "%s-superuser" $name) | quote }}
            defaultMode: 288
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ $.Values.storage.size }} }
{{- end }}
