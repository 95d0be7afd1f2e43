apiVersion: v2
name: pg-replica
description: PostgreSQL with consensus-driven failover, without an operator
type: application
version: 0.11.0
appVersion: 0.11.0
kubeVersion: ">=1.25.0-0"
keywords: [postgresql, database, high-availability]
