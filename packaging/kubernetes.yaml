# Three instances that wait for gridCreate, for clusters without Helm. See docs/operating/containers.md.
# Generated from helm/quorate by: make test-cluster ARGS=--update
---
# Source: quorate/templates/grid.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: quorate }
---
# Source: quorate/templates/grid.yaml
apiVersion: v1
kind: Service
metadata:
  name: quorate-peers
spec:
  clusterIP: None
  # Instances have to find each other before any is ready.
  publishNotReadyAddresses: true
  selector: { app: quorate }
  ports:
    - { name: peers, port: 7510 }
    - { name: http, port: 7520 }
---
# Source: quorate/templates/grid.yaml
apiVersion: v1
kind: Service
metadata:
  name: quorate
spec:
  selector: { app: quorate }
  ports:
    - { name: sql, port: 7500 }
---
# Source: quorate/templates/grid.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  annotations:
    # Tells the next helm upgrade whether it restarts the pods.
    checksum/pod: "e9016af0a9e1cd3cd6939ca35432c53cb4e552899be374485924fcd8c2340aa6"
    # storage.size verbatim, because Kubernetes normalizes the size in the claim template.
    storage/size: "20Gi"
spec:
  serviceName: quorate-peers
  replicas: 3
  # One alone never becomes ready.
  podManagementPolicy: Parallel
  # A rolling update would restart a pod while another is down. Evict the pods instead, one at a time.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  selector:
    matchLabels: {"app":"quorate"}
  template:
    metadata:
      labels: {"app":"quorate"}
    spec:
      terminationGracePeriodSeconds: 90
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 7500
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        # Each pod counts as a host.
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: quorate }
      containers:
        - name: quorate
          image: "quorate:0.5.0"
          imagePullPolicy: IfNotPresent
          env:
            - name: POD
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
          args:
            - start
            - --host=$(POD)
            - --data=/var/lib/quorate/instance1
            - --certificates=/certificates
            - --sql-listen=0.0.0.0:7500
            - --sql-address=$(POD).quorate-peers:7500
            - --peer-listen=0.0.0.0:7510
            - --peer-address=$(POD).quorate-peers:7510
            - --http-listen=0.0.0.0:7520
            - --management-peers=quorate-0.quorate-peers:7510,quorate-1.quorate-peers:7510,quorate-2.quorate-peers:7510
            - --memory-limit=1GiB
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
          resources: {"limits":{"memory":"2560Mi"},"requests":{"cpu":"1","memory":"2Gi"}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            - { name: certificates, mountPath: /certificates, readOnly: true }
      volumes:
        - name: certificates
          # 0440: a key that everybody may read is refused.
          secret:
            secretName: "quorate-certificates"
            defaultMode: 288
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 20Gi }
