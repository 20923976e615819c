{{- $name := .Release.Name }}
{{- $sets := splitList " " (include "quorate.sets" .) }}
{{- $bootstrap := .Values.bootstrap }}
{{- if eq (empty .Values.certificates.secret) (empty .Values.certificates.issuer) }}
{{- fail "set either certificates.secret or certificates.issuer" }}
{{- end }}
{{- if or (lt (int .Values.replicas) (int .Values.managers)) (lt (int .Values.replicas) (int $bootstrap.k)) }}
{{- fail "replicas must be at least managers, and at least bootstrap.k" }}
{{- end }}
{{- if and (lt (int .Values.managers) 3) (gt (int .Values.replicas) 1) }}
{{- fail "several pods need at least 3 managers: the grid would not survive the loss of a manager" }}
{{- end }}
{{- if not (has (.Values.updateStrategy | default "RollingUpdate") (list "RollingUpdate" "OnDelete")) }}
{{- fail "updateStrategy must be RollingUpdate or OnDelete" }}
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
{{- $pod := include "quorate.pod" (list $ $index) }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $set }}
  annotations:
    # Tells the next helm upgrade whether it restarts the pods.
    checksum/pod: {{ sha256sum $pod | quote }}
    # storage.size verbatim, because Kubernetes normalizes the size in the claim template.
    storage/size: {{ quote $.Values.storage.size }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ div $.Values.replicas (len $sets) }}
  # One alone never becomes ready.
  podManagementPolicy: Parallel
  {{- if eq (include "quorate.updateStrategy" $) "OnDelete" }}
  # A rolling update would restart a pod while another is down. Evict the pods instead, one at a time.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  {{- else }}
  # The defaults are spelled out, or server-side apply could not remove them for OnDelete.
  updateStrategy: { type: RollingUpdate, rollingUpdate: { partition: 0 } }
  {{- end }}
  selector:
    matchLabels: {{ include "quorate.labels" (list $ $index) }}
  template:
    {{- $pod | nindent 4 }}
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
