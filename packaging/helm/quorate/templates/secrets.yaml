{{- if and .Values.bootstrap.enabled (not .Values.bootstrap.passwordSecret) }}
{{- $name := printf "%s-superuser" .Release.Name }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  # The volumes outlive the release, and so does the password that they know.
  annotations: { helm.sh/resource-policy: keep }
data:
  password: {{ lookup "v1" "Secret" .Release.Namespace $name | dig "data" "password" (randAlphaNum 24 | b64enc) }}
{{- end }}
{{- with .Values.certificates.issuer }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $.Release.Name }}
spec:
  secretName: {{ $.Release.Name }}-certificates
  issuerRef: {{ toJson . }}
  commonName: {{ $.Release.Name }}
  subject: { organizationalUnits: [instance] }
  usages: [digital signature, server auth, client auth]
  # The grid refuses a key once no instance uses it, so a renewal keeps it.
  privateKey: { algorithm: ECDSA, encoding: PKCS8, rotationPolicy: Never }
  dnsNames:
    - localhost
    - {{ $.Release.Name }}
    - {{ $.Release.Name }}.{{ $.Release.Namespace }}.svc
    - {{ $.Release.Name }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain | default "cluster.local" }}
    - "*.{{ include "quorate.domain" $ }}"
{{- end }}
