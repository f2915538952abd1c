# Three nodes, each with a disk of its own. All of them wait until they are members. Found the mesh on the first one, once, and let the others in:
#
#   kubectl apply -f meshwork.yml
#   kubectl exec meshwork-0 -- meshwork init --mesh home --server --voter --listen 0.0.0.0:7117 --http 127.0.0.1:7118
#   for n in 1 2; do kubectl exec meshwork-0 -- meshwork invite | kubectl exec -i meshwork-$n -- meshwork join - --server --voter --listen 0.0.0.0:7117 --http 127.0.0.1:7118; done
#   kubectl exec meshwork-0 -- meshwork status
#
# A pod that lost its disk waits again. Let it in with a ticket from any other pod, also if it is the first one:
#
#   kubectl exec meshwork-1 -- meshwork invite | kubectl exec -i meshwork-0 -- meshwork join - --server --voter --listen 0.0.0.0:7117 --http 127.0.0.1:7118
#
# That pod is ready before it has its data and its vote. Restart no other pod until `meshwork strong status` shows three voters that answer.
#
# Applications use http://meshwork-apps:7119, which leads to nodes that are ready.
apiVersion: v1
kind: Service
metadata: { name: meshwork, labels: { app: meshwork } }
spec:
  # Names for the nodes alone: a node is reached before it is ready, since others make it so.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: meshwork }
  ports:
    - { name: members, port: 7117, protocol: UDP }
    - { name: members-tcp, port: 7117, protocol: TCP }
---
apiVersion: v1
kind: Service
metadata: { name: meshwork-apps, labels: { app: meshwork } }
spec:
  selector: { app: meshwork }
  ports:
    - { name: apps, port: 7119, protocol: TCP }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: meshwork }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: meshwork } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: meshwork }
spec:
  serviceName: meshwork
  replicas: 3
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: meshwork } }
  template:
    metadata: { labels: { app: meshwork } }
    spec:
      terminationGracePeriodSeconds: 60
      securityContext: { runAsNonRoot: true, runAsUser: 7117, runAsGroup: 7117, fsGroup: 7117, fsGroupChangePolicy: OnRootMismatch, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: node
          image: meshwork:0.5.0-dev
          command: [/bin/sh, -c]
          args: ["exec meshwork up --wait --advertise $HOSTNAME.meshwork:7117 --apps 0.0.0.0:7119 --in-clear"]
          ports:
            - { containerPort: 7117, protocol: UDP }
            - { containerPort: 7117, protocol: TCP }
            - { containerPort: 7119, protocol: TCP }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          # A node that waits for its admission runs, and is not ready. The pods start in parallel, so `need` blocks no start.
          # Remove `need` if a single node should serve local reads and writes while the others are down.
          readinessProbe: { httpGet: { path: "/ready?need=quorum", port: 7119 }, periodSeconds: 5, timeoutSeconds: 5 }
          # The limit has room for a full strong group and its backup. Raise the request as the group grows.
          resources: { requests: { cpu: 50m, memory: 64Mi }, limits: { memory: 3Gi } }
          volumeMounts: [{ name: data, mountPath: /var/lib/meshwork/data }]
          env: [{ name: MESHWORK_DIR, value: /var/lib/meshwork/data/node }]
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 10Gi } } }
