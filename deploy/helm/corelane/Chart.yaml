apiVersion: v2
name: corelane
description: A Kafka-compatible cluster
type: application
version: 0.6.0-dev
appVersion: "0.6.0-dev"
# Node ids come from the pod index label.
kubeVersion: ">=1.28.0-0"
