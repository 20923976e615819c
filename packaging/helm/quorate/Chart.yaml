apiVersion: v2
name: quorate
description: A distributed SQL database that speaks the PostgreSQL protocol
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.25.0-0"
