# Three members, which clients in the namespace reach at http://etcd-client:2379 with a password.
# Replace the image with yours, and create the Secrets etcd-root and etcd-peer-tls.  For that, and
# before you lower `replicas`, see `trioetcd manual kubernetes 'Without Helm'`.
apiVersion: v1
kind: Service
metadata:
  name: etcd
spec:
  clusterIP: None
  publishNotReadyAddresses: true # members have to find each other before they are ready
  selector: {app: etcd}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
---
apiVersion: v1
kind: Service
metadata:
  name: etcd-client
spec:
  selector: {app: etcd}
  ports:
    - {name: client, port: 2379}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: etcd
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: etcd}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: etcd
spec:
  serviceName: etcd
  replicas: 3
  podManagementPolicy: Parallel # the initial members are not ready until all three have started
  minReadySeconds: 35 # a rollout waits until DNS has the address of each new pod
  selector:
    matchLabels: {app: etcd}
  template:
    metadata:
      labels: {app: etcd}
    spec:
      enableServiceLinks: false # a member would read their ETCD_* variables as flags
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: etcd}
      containers:
        - name: etcd
          image: trioetcd:0.13.0
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: ETCD_ROOT_PASSWORD
              valueFrom:
                secretKeyRef: {name: etcd-root, key: password, optional: true}
            # With "yes" and without that Secret, any pod may read and write all keys.
            - {name: ALLOW_NONE_AUTHENTICATION, value: "no"}
          command:
            - etcd
            - --name=$(POD)
            - --data-dir=/var/lib/etcd/data
            - --founders=etcd-0=https://etcd-0.etcd:2380,etcd-1=https://etcd-1.etcd:2380,etcd-2=https://etcd-2.etcd:2380
            - --initial-advertise-peer-urls=https://$(POD).etcd:2380
            - --advertise-client-urls=http://$(POD).etcd.$(NAMESPACE).svc:2379
            - --listen-peer-urls=https://0.0.0.0:2380
            - --listen-client-urls=http://0.0.0.0:2379
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --peer-cert-file=/etc/etcd/peer/tls.crt
            - --peer-key-file=/etc/etcd/peer/tls.key
            - --peer-trusted-ca-file=/etc/etcd/peer/ca.crt
            - --peer-client-cert-auth
            # Members share a certificate, and recognize it by this name even if its CA issues
            # others.  The caller's address is not checked, because DNS lags behind a new pod.
            - --peer-cert-allowed-hostname=etcd-0.etcd
            - --peer-skip-client-san-verification
            - --auto-compaction-retention=24h
            - --auto-reclaim
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          resources:
            requests: {cpu: 500m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          # Only readiness needs a quorum: a restart does not help a member that has lost it.
          startupProbe:
            httpGet: {port: metrics, path: /livez}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: {port: metrics, path: /livez}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # With ?peers, a new pod is not ready before it is connected to all running voters.
          readinessProbe:
            httpGet: {port: metrics, path: "/readyz?peers"}
            periodSeconds: 5
            timeoutSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
            - {name: peer-tls, mountPath: /etc/etcd/peer, readOnly: true}
      volumes:
        - name: peer-tls
          secret: {secretName: etcd-peer-tls}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 8Gi}
