apiVersion: v2
name: neokv
description: A NeoKV cluster of three meta servers and any number of stores
type: application
version: 0.1.8
appVersion: "0.1.8"
kubeVersion: ">=1.25.0-0"
