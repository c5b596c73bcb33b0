apiVersion: v2
name: modmirror
description: A verifying, replicated Go module mirror
type: application
# "make version" copies both from cmd/modmirror/VERSION.
version: 0.14.0
appVersion: 0.14.0
kubeVersion: ">=1.27.0-0"
