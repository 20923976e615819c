# See docs/operating/containers.md.

image:
  repository: quorate
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent

# The number of pods; with zones, a multiple of their number. Change it only with Helm.
replicas: 3
# How many pods create and manage the grid: at least 3, unless there is only one pod. Cannot be changed later.
managers: 3
# One StatefulSet and data space group for each zone that is named here. Name k zones. Cannot be changed later.
zones: []
# Pods advertise names in this DNS domain; short names if it is empty. Cannot be changed later.
clusterDomain: cluster.local
# RollingUpdate restarts the pods after a change. With OnDelete, and always with zones, you evict them one at a time.
updateStrategy: RollingUpdate

# One of the two is required.
certificates:
  # A secret with ca.crt, tls.crt and tls.key, from quorate cert instance.
  secret: ""
  # The issuerRef of a cert-manager CA issuer, such as { name: quorate-ca, kind: Issuer }.
  issuer: {}

# How the grid begins, at helm install. Later changes have no effect on it.
bootstrap:
  enabled: true
  k: 3
  superuser: postgres
  # A secret with the key password. Default: the chart generates RELEASE-superuser. Required with helm template.
  passwordSecret: ""
  # Leave it empty for a grid into which you will restore.
  database: app
  isolation: serializable

# A pod whose volume is lost copies its data from the others.
rebuildIfEmpty: true

storage:
  # Cannot be changed later. See "Grow the volumes" in the manual.
  size: 20Gi
  className: ""
memoryLimit: 1GiB
resources:
  requests: { cpu: "1", memory: 2Gi }
  # At least twice memoryLimit, plus 256Mi.
  limits: { memory: 2560Mi }

# Further flags of quorate start, and sources of environment variables, such as the credentials for backups.
extraArgs: []
envFrom: []

# Fields of all pods, including those of Jobs.
imagePullSecrets: []
tolerations: []
priorityClassName: ""

# Fields of the instances' pods only. The account must exist, and may have a cloud role for the backups' bucket.
serviceAccountName: ""
podAnnotations: {}
extraVolumes: []
extraVolumeMounts: []

backup:
  # A bucket that the pods can reach, such as s3://bucket/quorate. Empty for no backups.
  location: ""
  # The grid takes a full backup once in this period, such as 24h, aligned to start in UTC. Needs feature level 5.
  every: ""
  start: "02:00"
  # When a CronJob verifies the latest backups. Without every, it takes them first. Default: daily at 02:00, or
  # at 14:00 with every, because a backup that ends during a verification deletes no old ones.
  schedule: ""
  keep: 7
  # Also back up continuously, so that a restore can reach any time in this many hours. 0 for no continuous backup.
  continuousHours: 0
  # A secret whose entry key encrypts the backups, which then contain the passwords of roles.
  keySecret: ""

# Adds the alert rules and a PodMonitor. Needs the Prometheus operator.
monitoring: false
