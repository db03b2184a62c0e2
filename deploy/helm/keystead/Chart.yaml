apiVersion: v2
name: keystead
description: A self-hosted key management service that speaks the AWS KMS protocol
type: application
version: 0.13.0
kubeVersion: ">=1.29.0-0"
