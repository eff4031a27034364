apiVersion: v2
name: corelane
description: A Kafka-compatible cluster
type: application
version: 0.5.0
appVersion: "0.5.0"
# Node ids come from the pod index label.
kubeVersion: ">=1.28.0-0"
