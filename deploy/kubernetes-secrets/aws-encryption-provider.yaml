# A static pod on each node with a Kubernetes API server: copy this file to /etc/kubernetes/manifests there.
# docs/how-to/kubernetes-secrets.md says what else is needed.
apiVersion: v1
kind: Pod
metadata:
  name: aws-encryption-provider
  namespace: kube-system
  labels: {component: aws-encryption-provider}
spec:
  hostNetwork: true # it must run before the cluster's network does
  priorityClassName: system-node-critical
  containers:
    - name: aws-encryption-provider
      image: aws-encryption-provider # yours, built from github.com/kubernetes-sigs/aws-encryption-provider
      command:
        - /aws-encryption-provider
        - --key=KEY-ARN
        - --region=us-east-1
        - --kms-endpoint=https://keys.example.com:7600
        - --encryption-context=cluster=production
        - --listen=/var/run/kmsplugin/socket.sock
        - --health-port=127.0.0.1:8083
      env:
        - {name: AWS_SHARED_CREDENTIALS_FILE, value: /etc/keystead-client/credentials}
        - {name: AWS_CA_BUNDLE, value: /etc/keystead-client/ca.pem}
      livenessProbe:
        httpGet: {host: 127.0.0.1, port: 8083, path: /livez}
        initialDelaySeconds: 15
        timeoutSeconds: 10
      resources:
        requests: {cpu: 50m, memory: 64Mi}
      volumeMounts:
        - {name: socket, mountPath: /var/run/kmsplugin}
        - {name: client, mountPath: /etc/keystead-client, readOnly: true}
  volumes:
    - name: socket
      hostPath: {path: /var/run/kmsplugin, type: DirectoryOrCreate}
    - name: client
      hostPath: {path: /etc/keystead-client, type: Directory}
