# coffer's S3 gateway without a persistent volume, which Kubernetes also replaces when its node dies.
# See docs/how-to/kubernetes.md, which also creates the secret "coffer".
apiVersion: v1
kind: Service
metadata:
  name: coffer
spec:
  selector: {app: coffer}
  ports:
    - {name: s3, port: 9421, targetPort: s3}
    - {name: metrics, port: 9422, targetPort: metrics}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: coffer
spec:
  replicas: 1 # never more: a second pod would take the objects over from the first
  strategy: {type: Recreate} # a rolling update would keep the old pod, which stops serving once the new one starts
  selector:
    matchLabels: {app: coffer}
  template:
    metadata:
      labels: {app: coffer}
    spec:
      terminationGracePeriodSeconds: 30 # running requests get 5 seconds
      # By default, Kubernetes waits five minutes before it replaces the pods of a lost node.
      tolerations:
        - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 10}
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 10}
      automountServiceAccountToken: false
      enableServiceLinks: false # they would add variables whose names start with COFFER_
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: coffer
          image: registry.example.org/coffer:VERSION
          env:
            # A new bucket is set up at the first start. A mounted folder needs a step of its own; see the guide.
            - {name: COFFER_TARGETS, value: "https://s3.example.org/backups"}
            - {name: COFFER_BUCKET, value: photos}
            - {name: COFFER_CACHE_SIZE, value: 2GiB} # part of the volume "state"
            - {name: COFFER_METRICS, value: "0.0.0.0:9422"}
            - {name: COFFER_PAPER_KEY_FILE, value: /secrets/paper-key}
            - {name: COFFER_SECRET_KEY_FILE, value: /secrets/secret-key}
            - name: AWS_ACCESS_KEY_ID
              valueFrom:
                secretKeyRef: {name: coffer, key: target-access-key}
            - name: AWS_SECRET_ACCESS_KEY
              valueFrom:
                secretKeyRef: {name: coffer, key: target-secret-key}
          ports:
            - {name: s3, containerPort: 9421}
            - {name: metrics, containerPort: 9422}
          # On an empty volume, the port opens only after the settings have been recovered from the target.
          startupProbe:
            httpGet: {path: /-/healthy, port: s3}
            periodSeconds: 1
            failureThreshold: 600
          livenessProbe:
            httpGet: {path: /-/healthy, port: s3}
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /-/ready, port: s3}
            periodSeconds: 1
            timeoutSeconds: 5
          # The backup of a bucket takes up to 1 GB more per million objects.
          resources:
            requests: {cpu: 250m, memory: 512Mi, ephemeral-storage: 10Gi}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: state, mountPath: /coffer}
            - {name: secrets, mountPath: /secrets, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: coffer}
        # Kubernetes evicts the pod above this limit, so it must cover the cache, the index and the state of backups.
        - name: state
          emptyDir: {sizeLimit: 10Gi}
