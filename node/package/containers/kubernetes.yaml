# Three nodes in one zone of a Kubernetes cluster. docs/guide/install.md has the commands. Change `image` and `--zone` first.
apiVersion: v1
kind: Service
metadata:
  name: keymesh
spec:
  clusterIP: None
  # A node becomes ready only after the others have admitted it.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: keymesh }
  ports:
    - { name: mesh, port: 7400 }
    - { name: door, port: 7401 }
---
# Machines store the addresses of nodes, so each pod needs one that outlives it.
apiVersion: v1
kind: Service
metadata: { name: keymesh-0-stable }
spec:
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: keymesh-0 }
  ports: [{ name: mesh, port: 7400 }, { name: door, port: 7401 }]
---
apiVersion: v1
kind: Service
metadata: { name: keymesh-1-stable }
spec:
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: keymesh-1 }
  ports: [{ name: mesh, port: 7400 }, { name: door, port: 7401 }]
---
apiVersion: v1
kind: Service
metadata: { name: keymesh-2-stable }
spec:
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: keymesh-2 }
  ports: [{ name: mesh, port: 7400 }, { name: door, port: 7401 }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: keymesh
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: keymesh }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: keymesh
spec:
  serviceName: keymesh
  replicas: 3
  # New nodes have to run at the same time to be admitted.
  podManagementPolicy: Parallel
  # Some problems of a restarted node are reported only after a minute.
  minReadySeconds: 60
  selector:
    matchLabels: { app.kubernetes.io/name: keymesh }
  template:
    metadata:
      labels: { app.kubernetes.io/name: keymesh }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: keymesh }
      initContainers:
        - name: files
          image: localhost/keymesh:0.5.0
          args: [node, init, --if-new, --protect-with, passphrase, --passphrase-file, /etc/keymesh-key/passphrase, --dir, /var/lib/keymesh/node, --genesis, /etc/keymesh/mesh.genesis, --name, $(NAME), --zone, aws/eu-west-1a, --mesh-listen, "[::]:7400", --door-listen, "[::]:7401", --hint, "keymesh-0.keymesh:7400", --hint, "keymesh-1.keymesh:7400", --hint, "keymesh-2.keymesh:7400"]
          env: &environment
            - name: NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            # The address changes with each start, so the one in node.toml is not used.
            - name: KEYMESH_ADVERTISE
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            - name: KEYMESH_ALSO_ADVERTISE
              value: $(NAME)-stable
          securityContext: &restricted
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/keymesh }
            - { name: genesis, mountPath: /etc/keymesh, readOnly: true }
            - &passphrase { name: passphrase, mountPath: /etc/keymesh-key, readOnly: true }
      containers:
        - name: node
          image: localhost/keymesh:0.5.0
          args: [run, --config, /var/lib/keymesh/node/node.toml]
          env: *environment
          ports:
            - { name: mesh, containerPort: 7400 }
            - { name: mesh-quic, containerPort: 7400, protocol: UDP }
            - { name: door, containerPort: 7401 }
          resources:
            requests: { cpu: 100m, memory: 256Mi }
          readinessProbe:
            httpGet: { path: /healthz, port: door, scheme: HTTPS }
          livenessProbe:
            httpGet: { path: /livez, port: door, scheme: HTTPS }
            timeoutSeconds: 5
            failureThreshold: 6
          # The port opens when the node has read its store. A restart would only repeat that, so this waits for a day.
          startupProbe:
            tcpSocket: { port: door }
            periodSeconds: 5
            failureThreshold: 17280
          securityContext: *restricted
          volumeMounts:
            - { name: data, mountPath: /var/lib/keymesh }
            - *passphrase
      volumes:
        # Encrypts the nodes' keys, so that a snapshot of their volumes is not enough to act as them.
        - name: passphrase
          secret: { secretName: keymesh-key, defaultMode: 0440 }
        - name: genesis
          configMap: { name: keymesh }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
