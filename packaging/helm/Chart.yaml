apiVersion: v2
name: quorate
description: A cluster of Quorate, which hosts a replicated state machine
version: 0.3.0
appVersion: 0.3.0
# For pods that count from 1, the label with their index, and the pause before they stop.
kubeVersion: ">=1.30.0-0"
