# Three curia servers on Kubernetes. containers.md explains the settings.
# The pods have the settings that the Pod Security level `restricted` requires.
apiVersion: v1
kind: Service
metadata: { name: curia-servers }
spec:
  clusterIP: None
  publishNotReadyAddresses: true    # the servers find each other before they have a leader
  selector: { app: curia }
  ports: [{ name: server, port: 8300 }]
---
apiVersion: v1
kind: Service
metadata: { name: curia }
spec:
  selector: { app: curia }
  ports: [{ name: http, port: 8500 }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: curia }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: curia } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: curia }
spec:
  serviceName: curia-servers
  replicas: 3
  podManagementPolicy: Parallel    # no server is ready without the others
  minReadySeconds: 15              # a pause between two pods of an update; a drain ignores it
  selector: { matchLabels: { app: curia } }
  template:
    metadata: { labels: { app: curia } }
    spec:
      securityContext:
        runAsNonRoot: true
        fsGroup: 8300
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: { matchLabels: { app: curia } }
      containers:
        - name: curia
          image: REGISTRY/curia:0.11.0
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          args:
            - agent
            - -server
            - -bootstrap-expect=3
            - -data-dir=/var/lib/curia/data
            - -client=0.0.0.0
            - -advertise=$(POD_IP)
            - -retry-join=curia-0.curia-servers
            - -retry-join=curia-1.curia-servers
            - -retry-join=curia-2.curia-servers
            - -set=acl.enabled=true
            - -set=acl.default_policy=deny
            - -set=acl.tokens.initial_management.env=CONSUL_HTTP_TOKEN
            - -set=acl.tokens.agent.env=CONSUL_HTTP_TOKEN
          env:    # no pod starts without the Secret
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - { name: CURIA_CLUSTER_KEY, valueFrom: { secretKeyRef: { name: curia, key: cluster-key } } }
            - { name: CONSUL_HTTP_TOKEN, valueFrom: { secretKeyRef: { name: curia, key: management-token } } }
          resources: { limits: { cpu: "2", memory: 2Gi } }
          volumeMounts: [{ name: data, mountPath: /var/lib/curia }]
          readinessProbe:
            httpGet: { path: /v1/agent/ready, port: 8500 }
            periodSeconds: 5
            timeoutSeconds: 3
          livenessProbe:
            tcpSocket: { port: 8500 }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 10Gi } } }
